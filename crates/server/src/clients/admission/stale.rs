//! Admission on a node whose copies may be outdated (`copies`).

use coracle_engine::command::{CommandId, Reach};

use super::{Admission, Check, NodeState, Verdict};
use crate::call::Call;
use crate::clients::commands::waiting::Reason;
use crate::copies::Freshness;

impl<N: NodeState> Admission<'_, N> {
    /// This comes before the check of rights, which goes by a copy too.
    #[cold]
    pub(super) fn check_stale(&self) -> Check {
        let (state, freshness) = (self.sender.state, self.node.freshness());
        let passes = if matches!(self.call.id, CommandId::Auth | CommandId::Hello) {
            freshness == Freshness::Overdue || !self.node.holds_logins()
        } else {
            // A listener could have its withheld messages sent by `RESET` or `QUIT`.
            !state.user.is_authenticated() || (is_for_diagnosis(self.call) && !state.is_listening())
        };
        match freshness {
            _ if passes => Ok(()),
            Freshness::Overdue => self.check_stop().and(Err(Verdict::Stale)),
            _ => Err(Verdict::Wait(Reason::Copies)),
        }
    }
}

/// Whether a command shows no key, and changes at most its own connection.
fn is_for_diagnosis(call: &Call<'_>) -> bool {
    use CommandId::*;
    match call.id {
        ClusterGetKeysInSlot | ClusterCountKeysInSlot => false,
        Info | Time | Role | KvStatus | KvConfigGet | KvConfigAdmits | AclWhoAmI | ClientId
        | ClientInfo | ClientList | ClientGetName | ClientSetName | ClientSetInfo
        | ClientNoEvict | ClientNoTouch => true,
        _ => {
            matches!(call.spec.id, Cluster | Command | Latency)
                || matches!(call.treatment.reach, Reach::Connection | Reach::Pipeline)
        }
    }
}
