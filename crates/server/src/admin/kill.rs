//! `CLIENT KILL` and `CLIENT UNBLOCK` as requests to the cores of all nodes.

use coracle_engine::{Reply, Unblock};

use super::core_queries::{ClientType, Filter};
use super::replies::number;

/// No address of a client is as long, so a filter that is cut here still matches none.
pub(super) const ADDRESS_BYTES_MAX: usize = 128;

/// What happens to the selected connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KillAction {
    Close,
    /// The same in the old form of Redis, which has another reply.
    CloseOne,
    Unblock(Unblock),
}

/// A parsed `CLIENT KILL` or `CLIENT UNBLOCK`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Kill {
    pub(crate) action: KillAction,
    pub(crate) filter: Filter,
}

/// The values of two fields, indexed by their codes.
const ACTIONS: [KillAction; 4] = [
    KillAction::Close,
    KillAction::CloseOne,
    KillAction::Unblock(Unblock::Timeout),
    KillAction::Unblock(Unblock::Error),
];
const TYPES: [Option<ClientType>; 4] =
    [None, Some(ClientType::Normal), Some(ClientType::Subscriber), Some(ClientType::Replication)];

impl Kill {
    /// The reply if it has reached all nodes, and so many connections.
    pub(crate) fn reply(&self, count: u64) -> Reply {
        match self.action {
            KillAction::CloseOne if count == 0 => Reply::error("ERR No such client"),
            KillAction::CloseOne => Reply::OK,
            KillAction::Close | KillAction::Unblock(_) => number(count),
        }
    }

    /// Its strings for other cores, when the command is `elapsed_ms` old. They spare the
    /// connections that were made since, whatever the clocks of the nodes say.
    pub(crate) fn encode(&self, elapsed_ms: u64) -> [Vec<u8>; 5] {
        let Filter { ids, addr, laddr, user, skip, kind, age_ms_min } = &self.filter;
        let code = |position: Option<usize>| position.expect("all values are listed") as u64;
        let numbers = [
            code(ACTIONS.iter().position(|it| *it == self.action)),
            code(TYPES.iter().position(|it| it == kind)),
            skip.unwrap_or(0),
            age_ms_min.saturating_add(elapsed_ms),
        ];
        let ids = ids.iter().flatten().flat_map(|id| id.to_le_bytes()).collect();
        // A first byte tells an empty text from none.
        let [addr, laddr, user] = [addr, laddr, user]
            .map(|text| text.as_ref().map_or(Vec::new(), |it| format!("={it}").into_bytes()));
        [numbers.map(u64::to_le_bytes).concat(), ids, addr, laddr, user]
    }

    /// Decodes untrusted strings; `None` if they are malformed.
    pub(crate) fn decode(strings: &[&[u8]]) -> Option<Self> {
        let &[numbers, ids, addr, laddr, user] = strings else { return None };
        let (&[action, kind, skip, age], []) = numbers.as_chunks() else { return None };
        let [action, kind, skip, age_ms_min] = [action, kind, skip, age].map(u64::from_le_bytes);
        let ids = (!ids.is_empty())
            .then(|| ids.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect());
        let [addr, laddr, user] = [addr, laddr, user]
            .map(|text| text.get(1..).map(|it| String::from_utf8_lossy(it).into_owned()));
        let (kind, skip) = (*TYPES.get(usize::try_from(kind).ok()?)?, (skip > 0).then_some(skip));
        Some(Self {
            action: *ACTIONS.get(usize::try_from(action).ok()?)?,
            filter: Filter { ids, addr, laddr, user, skip, kind, age_ms_min },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(strings: &[Vec<u8>]) -> Option<Kill> {
        Kill::decode(&strings.iter().map(Vec::as_slice).collect::<Vec<_>>())
    }

    #[test]
    fn other_cores_get_the_same_filter_and_the_age_of_the_command() {
        let full = Filter {
            ids: Some(vec![0]),
            addr: Some(String::new()),
            laddr: Some("b:2".to_owned()),
            user: Some("shop".to_owned()),
            skip: Some(7),
            kind: Some(ClientType::Subscriber),
            age_ms_min: 2000,
        };
        for (action, filter) in ACTIONS.into_iter().zip([full, Filter::default()].iter().cycle()) {
            let mut kill = Kill { action, filter: filter.clone() };
            let mut strings = kill.encode(30);
            kill.filter.age_ms_min += 30;
            assert_eq!(decoded(&strings), Some(kill));
            assert_eq!(decoded(&strings[1..]), None);
            strings[0][0] = 9;
            assert_eq!(decoded(&strings), None);
        }
    }
}
