//! The address of a bucket and the `AWS_` variables, with the meaning they have for the AWS CLI.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use coracle_setup::fatal::Fatal;
use rusty_s3::{Bucket, UrlStyle};

use super::credentials::Source;
use super::environment::{Environment, region};

const ATTEMPTS_DEFAULT: u32 = 8;
const ATTEMPTS_MAX: u32 = 100;

pub(super) struct Settings {
    /// The bucket in the path; and in the host name, if the server and the name allow that.
    buckets: (Bucket, Option<Bucket>),
    uses_virtual_host: AtomicBool,
    /// Empty, or ends with a slash.
    pub prefix: String,
    pub credentials: Source,
    pub ca_bundle: Option<PathBuf>,
    /// How often a request is sent at most.
    pub attempts: u32,
}

impl Settings {
    /// `address` is what follows `s3://`.
    pub(super) fn new(address: &str, environment: Environment<'_>) -> Result<Self, Fatal> {
        let (name, prefix) = address.split_once('/').unwrap_or((address, ""));
        let (buckets, prefers_host) = buckets(name, environment)?;
        Ok(Self {
            buckets,
            uses_virtual_host: AtomicBool::new(prefers_host),
            prefix: checked_prefix(prefix)?,
            credentials: Source::new(environment)?,
            ca_bundle: environment.path("AWS_CA_BUNDLE"),
            attempts: attempts(environment)?,
        })
    }

    pub(super) fn bucket(&self) -> &Bucket {
        self.buckets.1.as_ref().filter(|_| self.uses_virtual_host()).unwrap_or(&self.buckets.0)
    }

    pub(super) fn uses_virtual_host(&self) -> bool {
        self.uses_virtual_host.load(Ordering::Relaxed)
    }

    /// Puts the bucket into the host name from now on. Returns false if it cannot stand there.
    pub(super) fn use_virtual_host(&self) -> bool {
        self.uses_virtual_host.store(true, Ordering::Relaxed);
        self.buckets.1.is_some()
    }

    /// The scheme, host and port that requests go to.
    pub(super) fn server(&self) -> String {
        self.bucket().base_url().origin().ascii_serialization()
    }
}

/// Returns also whether to begin with the bucket in the host name. Neither the name nor the
/// endpoint is repeated in an error: people put passwords into both.
fn buckets(
    name: &str,
    environment: Environment<'_>,
) -> Result<((Bucket, Option<Bucket>), bool), Fatal> {
    let is_name = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
    if !is_name || name.len() > 255 {
        return Err(Fatal::usage(
            "s3:// is not followed by the name of a bucket",
            "such a name has only letters, digits, dots, hyphens and underscores",
            "write s3://BUCKET/PREFIX; the server goes into AWS_ENDPOINT_URL, and the keys into \
             AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
        ));
    }
    let region = region(environment)?;
    let custom = environment.first(["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]);
    // Amazon's certificates cover only one label before `s3`.
    let is_label = name.len() <= 63
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    let is_amazon = custom.is_none();
    let (variable, endpoint) = custom.unwrap_or_else(|| {
        let domain = match region.split('-').next() {
            Some("cn") => "amazonaws.com.cn",
            Some("eusc") => "amazonaws.eu",
            _ => "amazonaws.com",
        };
        ("AWS_REGION", format!("https://s3.{region}.{domain}"))
    });
    let bucket = |style| {
        let url = endpoint.parse().ok().filter(|_| !endpoint.contains(['@', '?', '#']))?;
        Bucket::new(url, style, name.to_owned(), region.clone()).ok()
    };
    let in_path = bucket(UrlStyle::Path).ok_or_else(|| {
        Fatal::usage(
            format!("{variable} does not give the address of an S3 server"),
            "an address begins with https:// or http://, and has no user, password or query",
            "write it like https://s3.example.com:9000",
        )
    })?;
    let domain = in_path.base_url().domain();
    let may_be_host = is_label && domain.is_some();
    let prefers_host = is_amazon || domain.is_some_and(|it| it.ends_with(".aliyuncs.com"));
    Ok(((in_path, may_be_host.then(|| bucket(UrlStyle::VirtualHost)).flatten()), prefers_host))
}

fn checked_prefix(prefix: &str) -> Result<String, Fatal> {
    let prefix = prefix.trim_end_matches('/');
    if prefix.is_empty() {
        return Ok(String::new());
    }
    // URLs and servers resolve such parts, so objects would not be where a listing looks for them.
    let is_ambiguous = prefix.split('/').any(|part| matches!(part, "" | "." | ".."));
    if is_ambiguous || prefix.contains(char::is_control) {
        return Err(Fatal::usage(
            format!("`{prefix}` cannot be the prefix of backups"),
            "it has a control character, or a part that is empty, `.` or `..`",
            "write it like s3://BUCKET/backups/main",
        ));
    }
    Ok(format!("{prefix}/"))
}

fn attempts(environment: Environment<'_>) -> Result<u32, Fatal> {
    let Some(text) = environment.text("AWS_MAX_ATTEMPTS") else { return Ok(ATTEMPTS_DEFAULT) };
    text.parse().ok().filter(|attempts| (1..=ATTEMPTS_MAX).contains(attempts)).ok_or_else(|| {
        let cause = format!("`{text}` is no number from 1 to {ATTEMPTS_MAX}");
        Fatal::usage("cannot use AWS_MAX_ATTEMPTS", cause, "correct it, or unset it")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `variables` are like `A=1 B=2`. Nothing is sent anywhere.
    fn settings(address: &str, variables: &str) -> Result<Settings, Fatal> {
        let find = |name: &str| {
            let mut all = variables.split(' ');
            all.find_map(|it| Some(it.strip_prefix(name)?.strip_prefix('=')?.into()))
        };
        Settings::new(address, Environment(&find))
    }

    #[test]
    fn variables_choose_the_url() {
        let cases = [
            ("abc", "", "https://abc.s3.us-east-1.amazonaws.com/"),
            ("abc/x", "AWS_DEFAULT_REGION=a-1", "https://abc.s3.a-1.amazonaws.com/"),
            ("abc", "AWS_DEFAULT_REGION=a AWS_REGION=b\r", "https://abc.s3.b.amazonaws.com/"),
            ("abc", "AWS_REGION=cn-north-1", "https://abc.s3.cn-north-1.amazonaws.com.cn/"),
            ("abc", "AWS_REGION=eusc-de-east-1", "https://abc.s3.eusc-de-east-1.amazonaws.eu/"),
            ("abc", "AWS_ENDPOINT_URL=https://a.aliyuncs.com", "https://abc.a.aliyuncs.com/"),
            ("a.b", "AWS_ENDPOINT_URL=", "https://s3.us-east-1.amazonaws.com/a.b/"),
            ("abc", "AWS_ENDPOINT_URL=http://[::1]:9/s3", "http://[::1]:9/s3/abc/"),
            ("abc", "AWS_ENDPOINT_URL=http://a AWS_ENDPOINT_URL_S3=https://b/", "https://b/abc/"),
        ];
        for (address, variables, url) in cases {
            assert_eq!(settings(address, variables).unwrap().bucket().base_url().as_str(), url);
        }
    }

    #[test]
    fn mistakes_are_named_without_passwords() {
        let cases = [
            ("", "", "name of a bucket"),
            ("/abc", "", "name of a bucket"),
            ("key:hunter2@abc/x", "", "name of a bucket"),
            ("host:9000/abc", "", "AWS_ENDPOINT_URL"),
            ("abc/x/../y", "", "cannot be the prefix"),
            ("abc//x", "", "cannot be the prefix"),
            ("abc/x\r", "", "control character"),
            ("abc", "AWS_REGION=example.com/", "AWS_REGION names no region"),
            ("abc", "AWS_ENDPOINT_URL=host:9000", "begins with https://"),
            ("abc", "AWS_ENDPOINT_URL_S3=http://me:hunter2@host", "AWS_ENDPOINT_URL_S3 does not"),
            ("abc", "AWS_MAX_ATTEMPTS=0", "from 1 to 100"),
        ];
        for (address, variables, expected) in cases {
            let error = settings(address, variables).err().expect(expected).to_string();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }
}
