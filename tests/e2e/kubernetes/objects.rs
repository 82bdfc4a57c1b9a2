//! Kubernetes objects as JSON.

use serde_json::Value;

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is no string"))
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn named<'a>(list: &'a Value, name: &Value) -> &'a Value {
    items(list).iter().find(|it| it["name"] == *name).unwrap_or_else(|| panic!("no {name}"))
}

/// Whether `labels` has all that is `wanted`.
pub(super) fn has_labels(labels: &Value, wanted: &Value) -> bool {
    wanted.as_object().into_iter().flatten().all(|(key, value)| labels[key] == *value)
}

/// The pod template of a workload.
pub(super) fn template(object: &Value) -> Option<&Value> {
    object["spec"].get("jobTemplate").unwrap_or(object)["spec"].get("template")
}

/// The objects of a release.
pub(super) struct Objects(pub(super) Vec<Value>);

impl Objects {
    pub(super) fn all(&self, kind: &str) -> Vec<&Value> {
        self.0.iter().filter(|it| it["kind"] == kind).collect()
    }

    pub(super) fn only(&self, kind: &str) -> &Value {
        let all = self.all(kind);
        assert_eq!(all.len(), 1, "objects of the kind {kind}");
        all[0]
    }

    pub(super) fn pod(&self, kind: &str) -> &Value {
        template(self.only(kind)).expect("a workload")
    }

    pub(super) fn container(&self, kind: &str) -> &Value {
        &self.pod(kind)["spec"]["containers"][0]
    }
}
