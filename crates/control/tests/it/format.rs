//! The stored form of a configuration, and the rules that each one must keep.

use coracle_control::{Configuration, FeatureLevel};
use serde_json::{Value, json};

/// Logs and files hold this form, so every later version has to read it.
const STORED: &str = r#"{
  "number": 7, "cluster_id": 99, "cores": 2, "buckets": 16,
  "founders": {"data": [1, 5], "controllers": [1]},
  "nodes": {
    "1": {"host": "a", "plain_port": 1, "core_port": 2, "peer_port": 4, "role": "all", "zone": "z",
          "state": "active", "start": {"disk": 18446744073709551615, "count": 2, "nonce": 3}},
    "2": {"host": "b", "plain_port": 1, "core_port": 2, "peer_port": 4, "role": "kv", "zone": null,
          "state": "spare", "start": null},
    "3": {"host": "c", "plain_port": 1, "core_port": 2, "peer_port": 4, "role": "ctrl", "zone": "",
          "state": "drained", "start": null},
    "4": {"host": "d", "plain_port": 1, "core_port": 2, "peer_port": 4, "role": "all", "zone": null,
          "state": "leaving", "start": null}
  },
  "removed": [5], "sets": {"1": [1]}, "shards": [1, 1], "leaders": [1, 1], "pins": [0],
  "controllers": [1], "has_manual_sets": true, "policy": {"auto": {"timeout_seconds": 60}}
}"#;

fn edited(path: &str, value: Value) -> Result<Configuration, String> {
    let mut all: Value = serde_json::from_str(STORED).expect("JSON");
    *all.pointer_mut(path).expect(path) = value;
    Configuration::decode(all.to_string().as_bytes()).map_err(|error| error.to_string())
}

#[test]
fn the_stored_form_does_not_change() {
    let written = Configuration::decode(STORED.as_bytes()).expect("valid").encode();
    assert_eq!(String::from_utf8_lossy(&written), STORED.replace([' ', '\n'], ""));
    assert!(edited("/policy", json!("manual")).is_ok());
    assert!((0..written.len()).all(|end| Configuration::decode(&written[..end]).is_err()));
    let empty = Configuration::default();
    assert_eq!(Configuration::decode(&empty.encode()), Ok(empty));
}

#[test]
fn parts_that_do_not_fit_are_refused() {
    for (path, value, want) in [
        ("/number", json!(0), "must be empty"),
        ("/cores", json!(0), "cores"),
        ("/cores", json!(257), "cores"),
        ("/buckets", json!(16385), "buckets"),
        ("/buckets", json!(1), "needs a bucket"),
        ("/shards", json!([]), "needs a bucket"),
        ("/removed", json!([2]), "removed node"),
        ("/founders/data", json!([5, 1]), "founders"),
        ("/founders/controllers", json!([]), "founders"),
        ("/sets/1", json!([1, 1]), "a set must"),
        ("/sets/1", json!([1, 2]), "a set must"),
        ("/sets/1", json!([1, 9]), "a set must"),
        ("/nodes/1/role", json!("ctrl"), "a set must"),
        ("/nodes/1/role", json!("kv"), "controllers must"),
        ("/controllers", json!([]), "controllers must"),
        ("/shards/1", json!(2), "needs a set"),
        ("/leaders", json!([1]), "a leader"),
        ("/leaders/0", json!(2), "a leader"),
        ("/pins/0", json!(2), "a pin"),
    ] {
        let error = edited(path, value).expect_err(path);
        assert!(error.contains(want), "{path}: {error}");
    }
}

#[test]
fn a_client_cannot_change_what_is_fixed_or_undo_a_removal() {
    let before = edited("/number", json!(6)).expect("valid");
    assert_eq!(edited("/pins", json!([])).expect("valid").may_follow(&before), Ok(()));
    assert!(before.without_leaving().may_follow(&before).is_err());
    for (path, value, want) in [
        ("/number", json!(8), "next one"),
        ("/cores", json!(1), "fixed"),
        ("/buckets", json!(32), "fixed"),
        ("/founders/data", json!([1]), "fixed"),
        ("/removed", json!([]), "'leaving'"),
        ("/nodes/1/host", json!("a\r\n+OK"), "control character"),
        ("/policy/auto/timeout_seconds", json!(0), "too short"),
        ("/nodes/4/state", json!("spare"), "cannot come back"),
    ] {
        let error = edited(path, value).expect(path).may_follow(&before).expect_err(path);
        assert!(error.to_string().contains(want), "{path}: {error}");
    }
}

#[test]
fn a_client_can_only_raise_the_feature_level_to_a_known_one() {
    let at = |number, level| {
        let stored = Configuration::decode(STORED.as_bytes()).expect("valid");
        let json = Configuration { number, level: FeatureLevel::new(level), ..stored }.encode();
        assert_eq!(json.ends_with(format!(",\"level\":{level}}}").as_bytes()), level > 1);
        Configuration::decode(&json).expect("valid")
    };
    let later = FeatureLevel::NEWEST.get() + 1;
    assert_eq!([1, 2].map(|before| at(8, 2).may_follow(&at(7, before))), [Ok(()), Ok(())]);
    for (before, next, want) in [
        (2, 1, "older than the cluster"),
        (1, later, "unknown to this node"),
        (later, later, "older than the cluster"),
    ] {
        let error = at(8, next).may_follow(&at(7, before)).expect_err(want);
        assert!(error.to_string().contains(want), "{before} to {next}: {error}");
    }
}
