//! The public handle of a member: replicated commands, linearizable reads, membership changes.

use std::fmt;
use std::sync::{Arc, OnceLock, mpsc};

use coracle_raft::NodeId;
use coracle_ring::Waker;

use crate::error::{ChangeError, Error, Failure};
use crate::machine::StateMachine;
use crate::member::Member;
use crate::options::{Options, is_address};
use crate::protocol::Goal;
use crate::request::{Answer, Budget, Request};
use crate::status::Status;
use crate::store::state::State;
use crate::worker::{Joined, catching};

/// A running member of a cluster. Clones are cheap and can be used from any thread. Dropping the
/// last one is like [`Replica::shutdown`].
pub struct Replica<S: StateMachine>(Arc<Shared<S>>);

struct Shared<S: StateMachine> {
    options: Options,
    state: Arc<State<S>>,
    /// Queue to the event loop, bounded by `budget`.
    requests: mpsc::Sender<Request<S::Output>>,
    budget: Budget,
    waker: Waker,
    end: Arc<OnceLock<Result<(), Failure>>>,
    _thread: Joined,
}

impl<S: StateMachine> Replica<S> {
    /// Opens the directory and starts the member, without waiting for the others. `initial` is the
    /// state before the first command, and must be the same on all members at every start.
    ///
    /// # Errors
    /// See [`Failure`]. A directory that is refused stays as it is.
    pub fn start(options: Options, initial: S) -> Result<Self, Failure> {
        options.validate()?;
        let state = Arc::new(State::new(initial));
        let end = Arc::new(OnceLock::new());
        let (requests, inbox) = mpsc::channel();
        let (started, start) = mpsc::channel();
        let thread = Joined::spawn("replica", {
            let (options, state, end) = (options.clone(), Arc::clone(&state), Arc::clone(&end));
            move || {
                let _span = tracing::error_span!("replica", id = options.id).entered();
                let result = catching(move || {
                    let member = Member::open(options, state)?;
                    let _ = started.send(member.waker());
                    member.run(inbox)
                });
                if let Err(failure) = end.get_or_init(|| result) {
                    tracing::error!("{failure}");
                }
            }
        })?;
        let Ok(waker) = start.recv() else {
            return Err(end.wait().clone().expect_err("only a failure prevents the start"));
        };
        let budget = Budget::new(options.pending_bytes_max);
        Ok(Self(Arc::new(Shared { options, state, requests, budget, waker, end, _thread: thread })))
    }

    /// Replicates `command` to all members, and returns this member's result of
    /// [`StateMachine::apply`]. If the leader changes meanwhile, the command is still applied once.
    ///
    /// # Errors
    /// [`Error::Unknown`] if a leader may have the command, and then the time runs out, or this
    /// member stops or installs a snapshot. After any other error it is never applied.
    pub fn replicate(&self, command: impl AsRef<[u8]>) -> Result<S::Output, Error> {
        self.begin_command(command.as_ref())?.recv().unwrap_or(Err(Error::Unknown))
    }

    /// Like [`Self::replicate`], for any async runtime. The call begins at once, and dropping the
    /// future does not withdraw it. Calls that overlap may be applied in any order.
    pub fn replicate_async<C: AsRef<[u8]>>(
        &self,
        command: C,
    ) -> impl Future<Output = Result<S::Output, Error>> + Send + use<S, C> {
        let answer = self.begin_command(command.as_ref());
        async move { answer?.into_recv_async().await.unwrap_or(Err(Error::Unknown)) }
    }

    /// A linearizable read: `look` sees every command that was acknowledged, by any member, before
    /// this call. It runs on the calling thread and holds up `apply`, so it should be short and
    /// must not call this handle.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::Busy`] or [`Error::Stopped`].
    pub fn read<R>(&self, look: impl FnOnce(&S) -> R) -> Result<R, Error> {
        self.begin_read()?.recv().unwrap_or(Err(Error::Stopped))?;
        self.0.state.look(look).ok_or(Error::Stopped)
    }

    /// Like [`Self::read`], for any async runtime. It blocks its thread only while a batch of
    /// commands is applied or a snapshot is read.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub async fn read_async<R>(&self, look: impl FnOnce(&S) -> R) -> Result<R, Error> {
        self.begin_read()?.into_recv_async().await.unwrap_or(Err(Error::Stopped))?;
        self.0.state.look(look).ok_or(Error::Stopped)
    }

    /// This member's view of the cluster. It waits for no other member and no disk.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub fn status(&self) -> Result<Status, Error> {
        let (reply, answer) = flume::bounded(1);
        self.0.send(Request::Status(reply))?;
        answer.recv().map_err(|_| Error::Stopped)
    }

    /// Adds a member that has been started on an empty directory, with itself and the current
    /// members in [`Options::members`]. Returns when it has caught up and votes.
    ///
    /// # Errors
    /// See [`ChangeError`]. After [`Error::Unknown`] it may be a member without a vote: repeat the
    /// call, or remove it.
    pub fn add_member(&self, id: u32, address: &str) -> Result<(), Error> {
        if id == 0 || !is_address(address) {
            return Err(ChangeError::Malformed.into());
        }
        self.change(id, Goal::Voter { address: address.to_owned() })
    }

    /// Removes a member, which may be the leader or this one. It stops with [`Failure::Removed`].
    ///
    /// # Errors
    /// See [`ChangeError`]. After [`Error::Unknown`] the call can be repeated.
    pub fn remove_member(&self, id: u32) -> Result<(), Error> {
        self.change(id, Goal::Removed)
    }

    /// Transfers leadership to a member, and returns when it leads.
    ///
    /// # Errors
    /// See [`ChangeError`]. After [`Error::Unknown`] the call can be repeated.
    pub fn transfer_leadership(&self, to: u32) -> Result<(), Error> {
        self.change(to, Goal::Leader)
    }

    /// Stops the member for all clones, and frees its directory and port. Before that it takes up
    /// to one election timeout to finish commands in progress and to hand over leadership.
    ///
    /// # Errors
    /// As [`Self::wait`].
    pub fn shutdown(&self) -> Result<(), Failure> {
        let _ = self.0.send(Request::Stop);
        self.wait()
    }

    /// Blocks until the member has stopped.
    ///
    /// # Errors
    /// The reason, unless it was shut down.
    pub fn wait(&self) -> Result<(), Failure> {
        self.0.end.wait().clone()
    }

    fn begin_command(&self, command: &[u8]) -> Result<Answer<S::Output>, Error> {
        let (bytes, limit_bytes) = (command.len(), self.0.options.command_bytes_max());
        if bytes > limit_bytes {
            return Err(Error::TooLarge { bytes, limit_bytes });
        }
        let (caller, answer) = self.0.budget.admit(bytes, self.0.options.call_timeout)?;
        self.0.send(Request::Replicate(command.to_vec(), caller)).map(|()| answer)
    }

    fn begin_read(&self) -> Result<Answer<()>, Error> {
        let (caller, answer) = self.0.budget.admit(0, self.0.options.call_timeout)?;
        self.0.send(Request::Read(caller)).map(|()| answer)
    }

    fn change(&self, id: u32, goal: Goal) -> Result<(), Error> {
        let (caller, answer) = self.0.budget.admit(0, self.0.options.change_timeout)?;
        self.0.send(Request::Change(NodeId::new(id), goal, caller))?;
        answer.recv().unwrap_or(Err(Error::Unknown))
    }
}

impl<S: StateMachine> Clone for Replica<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: StateMachine> fmt::Debug for Replica<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Replica({} of {:?})", self.0.options.id, self.0.options.cluster)
    }
}

impl<S: StateMachine> Shared<S> {
    fn send(&self, request: Request<S::Output>) -> Result<(), Error> {
        self.requests.send(request).map_err(|_| Error::Stopped)?;
        self.waker.wake();
        Ok(())
    }
}

impl<S: StateMachine> Drop for Shared<S> {
    fn drop(&mut self) {
        let _ = self.send(Request::Stop);
    }
}
