//! The numbers of cores of nodes.

use coracle_control::{Change, ChangeError, Configuration, FeatureLevel, Node, Topology};

use crate::common::cluster;

fn register(before: &Topology, cores: u16) -> Result<Topology, ChangeError> {
    before.changed(&Change::Register { id: 4, node: Node::default(), cores })
}

#[test]
fn another_number_needs_level_6_and_a_shard_for_each_core() {
    let first = Configuration { cores: 1, ..cluster(3, 0, 8) };
    let old = Topology::from(Configuration { level: FeatureLevel::V5, ..first.clone() });
    assert_eq!(register(&old, 2), Err(ChangeError::Cores(2, 1)));
    let alike = register(&old, 1).unwrap();
    assert_eq!(alike.encode(), alike.configuration().encode(), "releases read the same bytes");
    for cores in [0, 9] {
        assert_eq!(
            register(&first.clone().into(), cores),
            Err(ChangeError::CoresOutOfRange(cores, 8))
        );
    }
    let mixed = register(&first.into(), 8).unwrap();
    assert_eq!(
        Topology::decode(&mixed.encode()).map(|it| [3, 4].map(|id| it.cores_of(id))),
        Ok([1, 8])
    );
}

#[test]
fn no_client_changes_or_erases_a_number() {
    let before = register(&Configuration { cores: 1, ..cluster(3, 0, 8) }.into(), 2).unwrap();
    let next = before.changed(&Change::Remove(vec![4])).unwrap();
    let json = String::from_utf8(next.encode()).unwrap();
    let stored = |counts: &str| {
        let edited =
            json.replace(r#""core_counts":{"4":2}"#, &format!(r#""core_counts":{counts}"#));
        Topology::decode(edited.as_bytes())?.following(&before)
    };
    assert_eq!(stored("{}"), Ok(next.clone()));
    for counts in [r#"{"4":3}"#, r#"{"4":1}"#, r#"{"1":2}"#, r#"{"5":2}"#, r#"{"4":0}"#, "2"] {
        assert!(stored(counts).is_err(), "{counts}");
    }
    assert_eq!(next.with(next.without_leaving()).cores_of(4), 2);
}
