//! Closes the bypasses of this target once it is online again. [`weir_cache::bypass`] has the steps.

use std::sync::Arc;
use std::time::Duration;

use weir_agreement::{Command, runtime};
use weir_cache::bypass;

use crate::core::Core;

/// A bypass stays open for at least this long. If its cause lasts, the next write opens it again.
const INTERVAL: Duration = Duration::from_secs(10);

impl Core {
    pub(crate) async fn close_bypasses_forever(self: Arc<Self>) {
        let mut seen = 0;
        loop {
            runtime::sleep(INTERVAL).await;
            let Ok(view) = self.view() else { continue };
            if let Some(change) =
                bypass::closing(&self.cache, &view, std::mem::replace(&mut seen, view.index))
                && self.raft.lease().holds(runtime::now())
                && let Err(error) = self.raft.propose(Command::Bypass(Box::new(change))).await
            {
                tracing::debug!("cannot end the failover of writes yet: {error}");
            }
        }
    }
}
