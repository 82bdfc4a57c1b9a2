//! The step of a tick that keeps users, settings and libraries up to date.

use coracle_engine::{Document, WallMillis};
use coracle_setup::fatal::Fatal;

use super::EventLoop;
use crate::clients::Clients;

impl EventLoop {
    pub(super) fn tick_documents(&mut self, now: WallMillis) -> Result<(), Fatal> {
        let version = self.shared.document(Document::Settings).version();
        self.feeds.set_classes(self.shared.settings.notify_keyspace_events(), &mut self.core);
        self.shared.settings_sync.note_ready(self.me.core, version);
        if self.core.config().is_controller_core() {
            self.shared.user_sync.exchange(&mut self.core);
            self.shared.settings_sync.exchange(&mut self.core);
            self.shared.library_sync.exchange(&mut self.core);
        }
        if self.held_clients.take_logout(&self.shared) {
            self.with_clients(now, Clients::close_all);
        }
        for (kind, fd) in self.held_clients.release(self.peers.standing(), &self.shared) {
            self.accepted(kind, fd, now)?;
        }
        Ok(())
    }
}
