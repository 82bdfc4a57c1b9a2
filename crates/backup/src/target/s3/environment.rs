//! The variables of the environment, as the AWS CLI reads them.

use std::ffi::OsString;
use std::path::PathBuf;

use coracle_setup::fatal::Fatal;

/// Looks up a variable of the environment.
#[derive(Clone, Copy)]
pub(in crate::target) struct Environment<'a>(pub &'a dyn Fn(&str) -> Option<OsString>);

impl Environment<'_> {
    /// An empty variable counts as unset. White space is dropped, such as the carriage return that
    /// an environment file from Windows leaves.
    pub(super) fn text(self, name: &str) -> Option<String> {
        let value = self.0(name)?.to_string_lossy().trim().to_owned();
        (!value.is_empty()).then_some(value)
    }

    pub(super) fn path(self, name: &str) -> Option<PathBuf> {
        let path = PathBuf::from(self.0(name).filter(|value| !value.is_empty())?);
        match (path.strip_prefix("~"), self.0("HOME")) {
            (Ok(rest), Some(home)) => Some(PathBuf::from(home).join(rest)),
            _ => Some(path),
        }
    }

    /// The name and value of the first variable that is set.
    pub(super) fn first(self, names: [&'static str; 2]) -> Option<(&'static str, String)> {
        names.into_iter().find_map(|name| Some((name, self.text(name)?)))
    }
}

pub(super) fn region(environment: Environment<'_>) -> Result<String, Fatal> {
    match environment.first(["AWS_REGION", "AWS_DEFAULT_REGION"]) {
        None => Ok("us-east-1".to_owned()),
        Some((_, region)) if is_region(&region) => Ok(region),
        Some((variable, region)) => Err(Fatal::usage(
            format!("{variable} names no region"),
            format!("`{region}` has other characters than letters, digits and hyphens"),
            "write it like eu-west-1",
        )),
    }
}

pub(super) fn is_region(text: &str) -> bool {
    (1..64).contains(&text.len())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
}
