// Shows a directory by FUSE, read-only, as a distant NFS server would: each lookup, open, read and listing waits for a round trip.
// usage: file_server DIRECTORY CONTROL MOUNT_POINT [FUSE's options]. CONTROL is a file with the numbers of `struct control`.
#define _GNU_SOURCE
#define FUSE_USE_VERSION 31
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fuse3/fuse.h>
#include <sys/mman.h>
#include <unistd.h>

static struct control {
    _Atomic long delay_us, hangs, calls, bytes;
} *control;
static int top;

static void round_trip(void) {
    control->calls++;
    do usleep(control->hangs ? 10000 : control->delay_us);
    while (control->hangs);
}

static const char *relative(const char *path) { return path[1] ? path + 1 : "."; }

static int get_attributes(const char *path, struct stat *found, struct fuse_file_info *file) {
    round_trip();
    return (file ? fstat(file->fh, found) : fstatat(top, relative(path), found, AT_SYMLINK_NOFOLLOW)) ? -errno : 0;
}

static int read_link(const char *path, char *to, size_t size) {
    round_trip();
    ssize_t length = readlinkat(top, relative(path), to, size - 1);
    return length < 0 ? -errno : (to[length] = 0);
}

// The entries have their attributes, as with NFS's READDIRPLUS.
static int list(const char *path, void *to, fuse_fill_dir_t add, off_t offset, struct fuse_file_info *file, enum fuse_readdir_flags flags) {
    round_trip();
    DIR *dir = fdopendir(openat(top, relative(path), O_RDONLY | O_DIRECTORY));
    if (!dir) return -errno;
    seekdir(dir, offset);
    struct stat found;
    for (struct dirent *entry; (entry = readdir(dir));)
        if (!fstatat(dirfd(dir), entry->d_name, &found, AT_SYMLINK_NOFOLLOW) && add(to, entry->d_name, &found, entry->d_off, FUSE_FILL_DIR_PLUS))
            break;
    return closedir(dir);
}

static int open_file(const char *path, struct fuse_file_info *file) {
    round_trip();
    int fd = openat(top, relative(path), O_RDONLY);
    file->fh = fd;
    // NFS keeps the pages of an unchanged file. Without a delay there is no page cache, so the count is of the bytes that were read.
    file->keep_cache = 1;
    file->direct_io = !control->delay_us;
    return fd < 0 ? -errno : 0;
}

static int read_file(const char *path, char *to, size_t size, off_t offset, struct fuse_file_info *file) {
    round_trip();
    ssize_t length = pread(file->fh, to, size, offset);
    if (length < 0) return -errno;
    control->bytes += length;
    return length;
}

static int close_file(const char *path, struct fuse_file_info *file) { return close(file->fh); }

int main(int count, char **words) {
    static const struct fuse_operations operations = {
        .getattr = get_attributes, .readlink = read_link, .readdir = list, .open = open_file, .read = read_file, .release = close_file};
    top = open(words[1], O_PATH);
    control = mmap(0, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, open(words[2], O_RDWR), 0);
    words[2] = words[0];
    return top < 0 || control == MAP_FAILED || fuse_main(count - 2, words + 2, &operations, 0);
}
