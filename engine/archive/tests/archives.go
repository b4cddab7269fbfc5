// Go's readers and writers of archives, for formats.rs.
//
// `read` prints the members of the archives that its input names. `write` archives the files below `in`.
package main

import (
	"archive/tar"
	"archive/zip"
	"bufio"
	"compress/gzip"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

var out = bufio.NewWriter(os.Stdout)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func show(name string, from io.Reader) {
	content := must(io.ReadAll(from))
	fmt.Fprintln(out, len(name), len(content), crc32.ChecksumIEEE(content))
}

func read(path string) {
	fmt.Fprintln(out, path)
	file := must(os.Open(path))
	defer file.Close()
	var from io.Reader = file
	switch filepath.Ext(path) {
	case ".zip":
		for _, member := range must(zip.NewReader(file, must(file.Stat()).Size())).File {
			show(member.Name, must(member.Open()))
		}
		return
	case ".tgz":
		from = must(gzip.NewReader(file))
	}
	members := tar.NewReader(from)
	for header, err := members.Next(); err != io.EOF; header, err = members.Next() {
		show(must(header, err).Name, members)
	}
}

func write() {
	toTar, toZip := tar.NewWriter(must(os.Create("go.tar"))), zip.NewWriter(must(os.Create("go.zip")))
	must(0, filepath.WalkDir("in", func(path string, entry fs.DirEntry, err error) error {
		if must(entry, err).IsDir() {
			return toTar.WriteHeader(&tar.Header{Name: path + "/", Typeflag: tar.TypeDir})
		}
		content := must(os.ReadFile(path))
		must(0, toTar.WriteHeader(&tar.Header{Name: path, Size: int64(len(content))}))
		must(io.MultiWriter(toTar, must(toZip.Create(path))).Write(content))
		return nil
	}))
	must(0, toTar.Close())
	must(0, toZip.Close())
}

func main() {
	defer out.Flush()
	if os.Args[1] == "write" {
		write()
		return
	}
	for _, path := range strings.Fields(string(must(io.ReadAll(os.Stdin)))) {
		read(path)
	}
}
