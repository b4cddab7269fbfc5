//! Keeps the blocks of a version while a long read is in them. So the read ends with the version that it began with, even if the
//! object is overwritten or deleted meanwhile.

use std::rc::Rc;

use weir_types::BlocksId;

use super::Remote;

pub(super) struct KeptBlocks(Rc<Remote>, BlocksId);

impl KeptBlocks {
    /// `None` if the node keeps no blocks of the object.
    pub(super) fn of(remote: &Rc<Remote>) -> Option<Self> {
        let id = remote.id()?;
        remote.shard.shared.walker.state().blocks.begin_read(id);
        Some(Self(remote.clone(), id))
    }
}

impl Drop for KeptBlocks {
    fn drop(&mut self) {
        let (remote, id) = (self.0.clone(), self.1);
        if remote.shard.shared.walker.state().blocks.end_read(id) {
            let remove = async move {
                remote
                    .shard
                    .shared
                    .walker
                    .state()
                    .blocks
                    .remove(&remote.place.bucket, &remote.place.name, id)
                    .await;
            };
            // Without room for the task the blocks stay, and the evictor takes them first.
            let _ = self.0.shard.handle.spawn(remove);
        }
    }
}
