//! What each node tells all others, and its encoding: four words, then three lists that each begin
//! with their length.

use coracle_raft::NodeId;

use crate::{MASTERS_MAX, REPLICA_CLIENTS_MAX, Readiness};

/// The values of the two enums, indexed by their codes.
const READINESS: [Readiness; 3] = [Readiness::Unfit, Readiness::Reluctant, Readiness::Ready];
const CONTACTS: [Contact; 4] = [Contact::Ended, Contact::Silent, Contact::Heard, Contact::Fit];

/// What a node observes of another. Among several observers, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::core) enum Contact {
    /// It has closed its link, as a process does when it ends, or has never had one.
    Ended,
    /// It has fallen silent, and may be serving beyond a partition.
    Silent,
    /// It runs, but cannot be a master.
    Heard,
    /// It can be a master.
    Fit,
}

/// Of two for the same name, the greater one holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::core) struct Appointment {
    pub(in crate::core) epoch: u64,
    pub(in crate::core) node: NodeId,
}

/// The whole state each time, so that the next report makes up for a lost one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::core) struct Report {
    pub(in crate::core) readiness: Readiness,
    pub(in crate::core) is_partitioned: bool,
    /// The number of shards whose leaders it reaches.
    pub(in crate::core) reach: u64,
    pub(in crate::core) master_count: usize,
    /// A bit for each colocated database in use.
    pub(in crate::core) databases: u64,
    pub(in crate::core) masters: Vec<Appointment>,
    /// Only its own observations, so that no rumour outlives its source.
    pub(in crate::core) contacts: Vec<(NodeId, Contact)>,
    pub(in crate::core) replica_clients: Vec<u64>,
}

impl Report {
    pub(in crate::core) fn can_be_master(&self) -> bool {
        self.readiness > Readiness::Unfit && !self.is_partitioned && self.master_count > 0
    }

    pub(in crate::core) fn contact(&self, node: NodeId) -> Contact {
        self.contacts.iter().find(|it| it.0 == node).map_or(Contact::Ended, |it| it.1)
    }

    pub(in crate::core) fn encode(&self) -> Vec<u64> {
        let state = (self.readiness as u64) << 1 | u64::from(self.is_partitioned);
        let mut words = vec![state, self.reach, self.master_count as u64, self.databases];
        words.push(self.masters.len() as u64);
        words.extend(self.masters.iter().flat_map(|it| [it.epoch, it.node.get().into()]));
        words.push(self.contacts.len() as u64);
        words.extend(self.contacts.iter().flat_map(|&(node, it)| [node.get().into(), it as u64]));
        words.push(self.replica_clients.len() as u64);
        words.extend(&self.replica_clients);
        words
    }

    /// Decodes untrusted words; `None` if they are malformed.
    pub(in crate::core) fn parse(words: &[u64]) -> Option<Self> {
        let (&[state, reach, master_count, databases], mut rest) = words.split_first_chunk()?;
        let size = |word| usize::try_from(word).ok();
        let id = |word| u32::try_from(word).ok().map(NodeId::new);
        let master = |&[epoch, node]: &[u64; 2]| Some(Appointment { epoch, node: id(node)? });
        let contact = |&[node, code]: &[u64; 2]| Some((id(node)?, *CONTACTS.get(size(code)?)?));
        let report = Self {
            readiness: *READINESS.get(size(state >> 1)?)?,
            is_partitioned: state & 1 == 1,
            reach,
            master_count: size(master_count).filter(|&count| count <= MASTERS_MAX)?,
            databases,
            masters: take_list(&mut rest, MASTERS_MAX)?
                .iter()
                .map(master)
                .collect::<Option<_>>()?,
            contacts: take_list(&mut rest, words.len())?
                .iter()
                .map(contact)
                .collect::<Option<_>>()?,
            replica_clients: take_list::<1>(&mut rest, REPLICA_CLIENTS_MAX)?.concat(),
        };
        rest.is_empty().then_some(report)
    }
}

fn take_list<'a, const N: usize>(words: &mut &'a [u64], max: usize) -> Option<&'a [[u64; N]]> {
    let len = usize::try_from(*words.split_off_first()?).ok().filter(|&len| len <= max)?;
    Some(words.split_off(..len * N)?.as_chunks().0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_fixed_and_malformed_reports_are_refused() {
        let report = Report {
            readiness: Readiness::Ready,
            is_partitioned: true,
            reach: 40,
            master_count: 1,
            databases: 6,
            masters: vec![Appointment { epoch: 9, node: NodeId::new(3) }],
            contacts: (5..).map(NodeId::new).zip(CONTACTS).collect(),
            replica_clients: vec![77],
        };
        let words = [5, 40, 1, 6, 1, 9, 3, 4, 5, 0, 6, 1, 7, 2, 8, 3, 1, 77];
        assert_eq!(report.encode(), words);
        assert_eq!(Report::parse(&words), Some(report));
        for at in 0..words.len() {
            assert_eq!(Report::parse(&words[..at]), None, "cut at {at}");
            let mut changed = words;
            changed[at] = u64::MAX;
            assert_eq!(Report::parse(&changed).is_some(), [1, 3, 5, 17].contains(&at), "word {at}");
        }
    }
}
