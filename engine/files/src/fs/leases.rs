//! Extends `flock` to all hosts for the files below a directory `.locks`. Hugging Face's cache has its locks there, and two
//! hosts that download one file at once would take it from each other.
//!
//! The holder keeps rewriting the object `FILE.lease`. Another host takes that over once it has not changed for its TTL.

use super::state::FileSystem;
use crate::{Errno, Expect, Failure, Freed, Result, Retry, SECOND_NS, Upload};

const RENEW_NS: u64 = 5 * SECOND_NS;
const TTL_NS: u64 = 30 * SECOND_NS;

impl FileSystem {
    /// The key of the lease that an exclusive lock of a handle needs, if it needs one.
    pub fn lease_key(&self, handle: u64) -> Option<String> {
        self.tree().key_of_lease(handle).filter(|_| self.options.is_writable)
    }

    /// Takes the exclusive lock of a handle with its lease. Returns `false` if somebody else has either.
    pub fn try_lease(&self, handle: u64, key: &str) -> Result<bool> {
        if !self.tree().flock(handle, Some(true)) {
            return Ok(false);
        }
        let taken = self.take_lease(handle, key);
        if !matches!(taken, Ok(true)) {
            self.tree().flock(handle, None);
        }
        taken
    }

    fn take_lease(&self, handle: u64, key: &str) -> Result<bool> {
        let (present, is_own) = self.read_lease(handle, key, Retry::UntilTimeout)?;
        if present != Expect::Absent && !is_own {
            let (mut leases, now_ns) = (self.leases.lock(), self.host.now_ns());
            let since_ns = leases
                .seen
                .remove(key)
                .filter(|(last, _)| *last == present)
                .map_or(now_ns, |(_, since_ns)| since_ns);
            leases.seen.insert(key.into(), (present.clone(), since_ns));
            if now_ns < since_ns + TTL_NS {
                return Ok(false);
            }
        }
        match self.write_lease(handle, key, present, Retry::UntilTimeout) {
            Ok(own) => drop(self.leases.lock().held.insert(handle, (key.into(), own, self.host.now_ns()))),
            Err(failure) if failure.errno == Errno::ESTALE => return Ok(false),
            Err(failure) => return Err(failure),
        }
        Ok(true)
    }

    /// The version of a lease, and whether this handle holds it.
    fn read_lease(&self, handle: u64, key: &str, retry: Retry) -> Result<(Expect, bool)> {
        let (stored, mut holder) = (self.cluster.head(key, false, retry)?, Vec::new());
        if let Some(stored) = &stored {
            // After a failure, it counts as another host's for this attempt.
            drop(self.cluster.download(&stored.at(key), 0..stored.version.size.min(8), &mut |piece| {
                holder.extend_from_slice(piece);
                Ok(())
            }));
        }
        Ok((Expect::of(stored.as_ref()), holder == (self.options.id ^ handle).to_le_bytes()))
    }

    /// Renews a lease. Its version is unknown after a lost response, and in a new worker.
    fn renew_lease(&self, handle: u64, key: &str, own: Expect) -> Result<Expect> {
        self.write_lease(handle, key, own, Retry::Never).or_else(|_| {
            match self.read_lease(handle, key, Retry::Never)? {
                (present, true) => self.write_lease(handle, key, present, Retry::Never),
                _ => Err(Failure::new(
                    Errno::ESTALE,
                    format!("the lease {key} has expired, so its lock excludes no other host"),
                )),
            }
        })
    }

    /// A lease names its holder. Random bytes give each version its own ETag.
    fn write_lease(&self, handle: u64, path: &str, expect: Expect, retry: Retry) -> Result<Expect> {
        let file = self.host.random();
        let bytes = [self.options.id ^ handle, file].map(u64::to_le_bytes).concat();
        let upload = Upload::whole(path, file, bytes.len() as u64, expect);
        let stored = self.staging.write(file, 0, &bytes).and_then(|()| self.cluster.upload(&upload, retry));
        self.host.free(Freed::Staging(file));
        Ok(Expect::of(Some(&stored?)))
    }

    /// Gives a handle's lease up, if it has one. After a failure it expires.
    pub fn end_lease(&self, handle: u64) {
        let held = self.leases.lock().held.remove(&handle);
        held.into_iter().for_each(|(key, own, _)| drop(self.cluster.delete(&key, &own, None)));
    }

    /// Renews the leases that are due.
    pub fn renew_leases(&self) {
        let (mut leases, now_ns) = (self.leases.lock(), self.host.now_ns());
        leases.seen.retain(|_, (_, since_ns)| now_ns < *since_ns + 100 * TTL_NS);
        let held = leases.held.clone();
        drop(leases);
        for (handle, (key, own, _)) in
            held.into_iter().filter(|(_, lease)| lease.2 == 0 || lease.2 + RENEW_NS <= now_ns)
        {
            let own = self
                .renew_lease(handle, &key, own.clone())
                .inspect_err(|failure| self.host.warn(failure))
                .unwrap_or(own);
            let is_held = self
                .leases
                .lock()
                .held
                .get_mut(&handle)
                .map(|lease| (lease.1, lease.2) = (own.clone(), now_ns))
                .is_some();
            if !is_held {
                drop(self.cluster.delete(&key, &own, None));
            }
        }
    }
}
