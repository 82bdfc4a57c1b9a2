//! Temporary keys of the role that a pod or a machine has on AWS.
//!
//! `reqsign` knows the protocols. Here are its HTTP and files, and when keys are renewed.

use std::path::PathBuf;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use coracle_setup::fatal::Fatal;
use futures_lite::future::block_on;
use reqsign_aws_core::{
    AssumeRoleWithWebIdentityCredentialProvider, Credential, ECSCredentialProvider,
    IMDSv2CredentialProvider,
};
use reqsign_core::{Context, Error, FileRead, HttpSend, ProvideCredentialDyn, StaticEnv};
use rusty_s3::Credentials;
use ureq::http;

use super::agent::{QUOTED_CHARS_MAX, new_agent};
use super::environment::{Environment, region};
use crate::target::read_at_most;

/// EC2 offers new keys at least so long before the old ones expire.
const RENEW_BEFORE: Duration = Duration::from_secs(5 * 60);
/// While keys are still valid, a service that fails or has no newer ones is left alone for so long.
const RENEW_PAUSE: Duration = Duration::from_secs(10);
const ATTEMPTS: u32 = 3;
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const RESPONSE_BYTES_MAX: u64 = 64 << 10;

/// The variables that the library reads.
const VARIABLES: [&str; 11] = [
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_STS",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE",
];

pub(super) struct Role {
    kind: Kind,
    provider: Box<dyn ProvideCredentialDyn<Credential = Credential>>,
    context: Context,
    held: Mutex<Option<Held>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// EKS's IAM roles for service accounts.
    WebIdentity,
    /// EKS Pod Identity, and ECS.
    Container,
    /// EC2.
    Instance,
}

struct Held {
    keys: Credentials,
    expires_at: SystemTime,
    renew_at: SystemTime,
}

impl Role {
    /// The first role that the environment points to, in the order of the AWS CLI. Nothing is sent
    /// yet. A failure of one never leads to the next, which would act with other rights.
    pub(super) fn new(environment: Environment<'_>) -> Result<Option<Self>, Fatal> {
        let has = |name| environment.text(name).is_some();
        let (kind, provider): (_, Box<dyn ProvideCredentialDyn<Credential = Credential>>) =
            if has("AWS_WEB_IDENTITY_TOKEN_FILE") {
                let provider = AssumeRoleWithWebIdentityCredentialProvider::new();
                let provider = provider.with_region(region(environment)?);
                (Kind::WebIdentity, Box::new(provider.with_regional_sts_endpoint()))
            } else if has("AWS_CONTAINER_CREDENTIALS_FULL_URI")
                || has("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            {
                (Kind::Container, Box::new(ECSCredentialProvider::new()))
            } else if environment
                .text("AWS_EC2_METADATA_DISABLED")
                .is_some_and(|it| it.eq_ignore_ascii_case("true"))
            {
                return Ok(None);
            } else {
                (Kind::Instance, Box::new(IMDSv2CredentialProvider::new()))
            };
        let given = VARIABLES.iter().filter_map(|&it| Some((it.into(), environment.text(it)?)));
        let mut variables = StaticEnv { home_dir: None, envs: given.collect() };
        variables.envs.entry("AWS_ROLE_SESSION_NAME".into()).or_insert_with(|| "coracle".into());
        // Outside EC2 nothing answers, and the user waits for an error.
        let limit = Duration::from_secs(if kind == Kind::Instance { 1 } else { 10 });
        let http = Http { ca_file: environment.path("AWS_CA_BUNDLE"), limit };
        let context = Context::new().with_env(variables).with_http_send(http).with_file_read(Files);
        Ok(Some(Self { kind, provider, context, held: Mutex::default() }))
    }

    /// Valid keys. One caller renews them, and the others wait.
    pub(super) fn keys_at(&self, now: SystemTime) -> Result<Credentials, Fatal> {
        let mut held = self.held.lock().expect("no panic while it is held");
        if let Some(held) = held.as_ref().filter(|it| now < it.renew_at) {
            return Ok(held.keys.clone());
        }
        let (keys, expires_at) = match (self.fetch(), held.as_ref()) {
            (Ok(fresh), _) => fresh,
            (Err(_), Some(old)) if now < old.expires_at => (old.keys.clone(), old.expires_at),
            (Err(cause), old) => return Err(self.failure(cause, old.is_some())),
        };
        let due = expires_at.checked_sub(RENEW_BEFORE).unwrap_or(now);
        let renew_at = due.max(now + RENEW_PAUSE).min(expires_at);
        Ok(held.insert(Held { keys, expires_at, renew_at }).keys.clone())
    }

    fn fetch(&self) -> Result<(Credentials, SystemTime), String> {
        // STS sends passing failures, such as `IDPCommunicationError`, with the status 400.
        let may_pass = |error: &Error| error.is_retryable() || self.kind == Kind::WebIdentity;
        let mut attempt = 0;
        let found = loop {
            attempt += 1;
            match block_on(self.provider.provide_credential_dyn(&self.context)) {
                Err(error) if may_pass(&error) && attempt < ATTEMPTS => {
                    thread::sleep(FIRST_BACKOFF * attempt);
                }
                result => break result.map_err(|error| cause(&error))?,
            }
        };
        match found.ok_or("AWS_ROLE_ARN is not set")? {
            Credential {
                access_key_id: key,
                secret_access_key: secret,
                session_token: Some(token),
                expires_in: Some(end),
            } if !key.is_empty() && !secret.is_empty() => {
                Ok((Credentials::new_with_token(key, secret, token), end.as_system_time()))
            }
            _ => Err("the answer has no temporary key".to_owned()),
        }
    }

    fn failure(&self, cause: String, has_worked: bool) -> Fatal {
        let (source, fix) = match self.kind {
            Kind::Instance if !has_worked => {
                return Fatal::usage(
                    "no credentials for S3",
                    format!("there is no key, no credentials file, and no role of EC2: {cause}"),
                    "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the pod or the \
                     machine a role; on EC2, a container needs a metadata hop limit of 2",
                );
            }
            Kind::Instance => ("the machine", "check that it still has its instance profile"),
            Kind::WebIdentity => (
                "AWS_WEB_IDENTITY_TOKEN_FILE",
                "check AWS_ROLE_ARN, AWS_REGION, and that the role trusts this service account",
            ),
            Kind::Container => (
                "the container",
                "check that the pod or the task has a role, and on EKS that the Pod Identity \
                 Agent runs",
            ),
        };
        Fatal::failed(format!("cannot get keys for S3 by the role of {source}"), cause, fix)
    }
}

/// The errors of parsers are left out, because they may quote a key.
fn cause(error: &Error) -> String {
    let below = std::error::Error::source(error).and_then(|it| it.downcast_ref::<Error>());
    let text = below.map_or_else(|| error.to_string(), |below| format!("{error}: {below}"));
    text.chars().take(QUOTED_CHARS_MAX).collect()
}

#[derive(Debug)]
struct Http {
    ca_file: Option<PathBuf>,
    limit: Duration,
}

impl HttpSend for Http {
    async fn http_send(
        &self,
        request: http::Request<Bytes>,
    ) -> Result<http::Response<Bytes>, Error> {
        let uri = request.uri();
        let (scheme, host) = (uri.scheme_str().unwrap_or_default(), uri.host().unwrap_or_default());
        let agent = new_agent(scheme, host, self.ca_file.as_deref())
            .map_err(|error| Error::config_invalid(format!("{}: {}", error.what, error.cause)))?;
        let (head, body) = request.into_parts();
        let response = match head.method {
            http::Method::GET => self.run(&agent, http::Request::from_parts(head, ())),
            _ => self.run(&agent, http::Request::from_parts(head, &body[..])),
        };
        response.map_err(|error| Error::unexpected(error.to_string()))
    }
}

impl Http {
    fn run(
        &self,
        agent: &ureq::Agent,
        request: http::Request<impl ureq::AsSendBody>,
    ) -> Result<http::Response<Bytes>, ureq::Error> {
        let request = agent.configure_request(request).timeout_global(Some(self.limit)).build();
        let (head, body) = agent.run(request)?.into_parts();
        let body = read_at_most(body.into_reader(), RESPONSE_BYTES_MAX)?;
        Ok(http::Response::from_parts(head, body.into()))
    }
}

/// Reads tokens, which Kubernetes replaces from time to time.
#[derive(Debug)]
struct Files;

impl FileRead for Files {
    async fn file_read(&self, path: &str) -> Result<Vec<u8>, Error> {
        let text = coracle_text::read_file(path.as_ref());
        text.map(String::into_bytes).map_err(|it| Error::unexpected(format!("{path}: {it}")))
    }
}

#[cfg(test)]
mod tests;
