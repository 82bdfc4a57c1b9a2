//! The numbers of cores of nodes.

use coracle_control::{Change, ChangeError, Configuration, Node};

use crate::common::cluster;

fn register(before: &Configuration, cores: u16) -> Result<Configuration, ChangeError> {
    before.changed(&Change::Register { id: 4, node: Node::default(), cores })
}

#[test]
fn another_number_needs_a_shard_for_each_core() {
    let first = Configuration { cores: 1, ..cluster(3, 0, 8) };
    let alike = register(&first, 1).unwrap();
    assert!(!String::from_utf8(alike.encode()).unwrap().contains("core_counts"));
    for cores in [0, 9] {
        assert_eq!(register(&first, cores), Err(ChangeError::CoresOutOfRange(cores, 8)));
    }
    let mixed = register(&first, 8).unwrap();
    assert_eq!(
        Configuration::decode(&mixed.encode()).map(|it| [3, 4].map(|id| it.cores_of(id))),
        Ok([1, 8])
    );
}

#[test]
fn no_client_changes_or_erases_a_number() {
    let before = register(&Configuration { cores: 1, ..cluster(3, 0, 8) }, 2).unwrap();
    let next = before.changed(&Change::Remove(vec![4])).unwrap();
    let json = String::from_utf8(next.encode()).unwrap();
    let stored = |counts: &str| {
        let edited =
            json.replace(r#""core_counts":{"4":2}"#, &format!(r#""core_counts":{counts}"#));
        Configuration::decode(edited.as_bytes())?.following(&before)
    };
    assert_eq!(stored("{}"), Ok(next.clone()));
    for counts in [r#"{"4":3}"#, r#"{"4":1}"#, r#"{"1":2}"#, r#"{"5":2}"#, r#"{"4":0}"#, "2"] {
        assert!(stored(counts).is_err(), "{counts}");
    }
    assert_eq!(next.without_leaving().cores_of(4), 2);
}
