//! The connections of a core by their slots, and those that the end of the turn has to look at.

use coracle_engine::{ClientId, Publication, Token};

use super::connection::Connection;
use super::output::reply_queue::slot_of;

#[derive(Default)]
struct Slot {
    connection: Option<Connection>,
    /// The numbering of commands continues when the slot is used again.
    next_sequence: u64,
    orphan: Option<Box<Orphan>>,
    /// The ring has released the socket, so only the orphan keeps the slot taken.
    is_released: bool,
    is_touched: bool,
}

/// An `EXEC` with messages whose connection the node has closed. They must go out if it commits, so
/// the engine keeps the client, and the slot stays taken, until it is answered.
pub(super) struct Orphan {
    pub(super) client: ClientId,
    pub(super) token: Token,
    pub(super) publications: Vec<Publication>,
}

#[derive(Default)]
pub(super) struct Table {
    slots: Vec<Slot>,
    free: Vec<usize>,
    /// Slots whose connection has something to send or may resume, each once.
    touched: Vec<usize>,
    open: usize,
}

impl Table {
    /// Number of open connections.
    pub(super) const fn open(&self) -> usize {
        self.open
    }

    pub(super) const fn slot_count(&self) -> usize {
        self.slots.len()
    }

    #[inline]
    pub(super) fn get(&self, index: usize) -> Option<&Connection> {
        self.slots[index].connection.as_ref()
    }

    #[inline]
    pub(super) fn get_mut(&mut self, index: usize) -> Option<&mut Connection> {
        self.slots[index].connection.as_mut()
    }

    /// The connection of an unanswered command, unless it is closed.
    #[inline]
    pub(super) fn of_token(&mut self, token: Token) -> Option<&mut Connection> {
        let connection = self.slots.get_mut(slot_of(token))?.connection.as_mut();
        connection.filter(|connection| connection.replies.position(token).is_some())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Connection> {
        self.slots.iter().filter_map(|slot| slot.connection.as_ref())
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Connection> {
        self.slots.iter_mut().filter_map(|slot| slot.connection.as_mut())
    }

    /// Adds the connection that `make` returns for a free slot and the number of its first command.
    pub(super) fn insert(&mut self, make: impl FnOnce(usize, u64) -> Connection) -> usize {
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            self.slots.len() - 1
        });
        let slot = &mut self.slots[index];
        assert!(slot.connection.is_none(), "connection slot {index} is taken");
        (slot.connection, slot.is_released) = (Some(make(index, slot.next_sequence)), false);
        self.open += 1;
        index
    }

    /// Takes a connection out. Its slot stays taken until [`Self::release`].
    pub(super) fn remove(&mut self, index: usize) -> Option<Connection> {
        let slot = &mut self.slots[index];
        let connection = slot.connection.take()?;
        slot.next_sequence = connection.replies.next_sequence();
        self.open -= 1;
        Some(connection)
    }

    /// Frees the slot of a socket that the ring has released, unless it has an orphan.
    pub(super) fn release(&mut self, index: usize) {
        self.slots[index].is_released = true;
        self.free.extend(self.slots[index].orphan.is_none().then_some(index));
    }

    pub(super) fn keep_orphan(&mut self, orphan: Orphan) {
        let index = slot_of(orphan.token);
        self.slots[index].orphan = Some(Box::new(orphan));
    }

    /// Takes the orphan that a reply is for, if there is one.
    pub(super) fn take_orphan(&mut self, token: Token) -> Option<Box<Orphan>> {
        let slot = &mut self.slots[slot_of(token)];
        let orphan = slot.orphan.take_if(|it| it.token == token)?;
        self.free.extend(slot.is_released.then_some(slot_of(token)));
        Some(orphan)
    }

    /// Has the end of the turn look at a connection.
    #[inline]
    pub(super) fn touch(&mut self, index: usize) {
        let slot = &mut self.slots[index];
        if slot.connection.is_some() && !std::mem::replace(&mut slot.is_touched, true) {
            self.touched.push(index);
        }
    }

    pub(super) fn touched(&self) -> &[usize] {
        &self.touched
    }

    /// Takes the touched slots, each of which has to pass [`Self::visit`].
    pub(super) fn take_touched(&mut self) -> Vec<usize> {
        std::mem::take(&mut self.touched)
    }

    /// The connection in one of those slots. Touching it again leaves it for the next turn.
    #[inline]
    pub(super) fn visit(&mut self, index: usize) -> Option<&mut Connection> {
        let slot = &mut self.slots[index];
        slot.is_touched = false;
        slot.connection.as_mut()
    }

    /// Takes the emptied list back, so that no turn allocates one.
    pub(super) fn reuse(&mut self, mut touched: Vec<usize>) {
        touched.append(&mut self.touched);
        self.touched = touched;
    }
}
