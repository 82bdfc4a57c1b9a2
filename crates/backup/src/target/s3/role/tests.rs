//! Every service is a mock on loopback, and the default addresses are never used.

use std::fs;

use super::super::mock::{Mock, SILENCE, Seen, response};
use super::*;

const HOUR: Duration = Duration::from_secs(3600);
const END: &str = "2100-01-01T00:00:00Z";

fn end() -> SystemTime {
    humantime::parse_rfc3339(END).unwrap()
}

/// `variables` are like `A=1 B=2`.
fn role(mock: &Mock, variables: &str) -> Role {
    let find = |name: &str| match name {
        "AWS_EC2_METADATA_SERVICE_ENDPOINT" | "AWS_ENDPOINT_URL_STS" => Some(mock.url().into()),
        _ => variables
            .split(' ')
            .find_map(|it| Some(it.strip_prefix(name)?.strip_prefix('=')?.into())),
    };
    Role::new(Environment(&find)).unwrap().unwrap()
}

fn shown(role: &Role, now: SystemTime) -> String {
    role.keys_at(now).map_or_else(
        |error| error.to_string(),
        |it| format!("{} {} {}", it.key(), it.secret(), it.token().unwrap()),
    )
}

fn keys_as_json(key: &str) -> String {
    let keys = serde_json::json!({
        "Code": "Success", "AccessKeyId": key, "SecretAccessKey": "s", "Token": "t",
        "Expiration": END
    });
    response(200, "", &keys.to_string())
}

fn of_container(mock: &Mock) -> Role {
    role(mock, &format!("AWS_CONTAINER_CREDENTIALS_FULL_URI={}/v1/credentials", mock.url()))
}

fn keys_as_xml() -> String {
    let answer = format!(
        "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
         <SessionToken>t</SessionToken><SecretAccessKey>s</SecretAccessKey><Expiration>{END}\
         </Expiration><AccessKeyId>k</AccessKeyId></Credentials></AssumeRoleWithWebIdentityResult>\
         </AssumeRoleWithWebIdentityResponse>"
    );
    response(200, "", &answer)
}

/// AWS STS API Reference, "AssumeRoleWithWebIdentity".
#[test]
fn the_token_of_a_service_account_is_exchanged_and_read_again() {
    let (mock, dir) = (Mock::answering(&[keys_as_xml()]), tempfile::tempdir().unwrap());
    let file = dir.path().join("token");
    let variables = format!("AWS_WEB_IDENTITY_TOKEN_FILE={}", file.display());
    let without_role = shown(&role(&mock, &variables), end() - HOUR);
    assert!(without_role.contains("AWS_ROLE_ARN is not set"), "{without_role}");
    let role = role(&mock, &format!("{variables} AWS_ROLE_ARN=arn:aws:iam::1:role/backups"));
    assert!(shown(&role, end() - HOUR).contains("token: No such file"));
    for (token, now) in [("first\n", end() - HOUR), ("\u{feff}second\r\n", end() - RENEW_BEFORE)] {
        fs::write(&file, token).unwrap();
        assert_eq!(shown(&role, now), "k s t");
    }
    let [first, second] = &mock.seen()[..] else { panic!("two requests") };
    for part in ["RoleArn=arn%3Aaws%3Aiam%3A%3A1%3Arole%2Fbackups&", "Token=first&", "Name=coracle"]
    {
        assert!(first.body.contains(part), "{}", first.body);
    }
    assert!(second.body.contains("Token=second&"), "{}", second.body);
}

#[test]
fn a_failure_of_sts_gets_three_attempts() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "token").unwrap();
    let variables = format!(
        "AWS_WEB_IDENTITY_TOKEN_FILE={} AWS_ROLE_ARN=arn:aws:iam::1:role/backups",
        file.path().display()
    );
    for code in ["IDPCommunicationError", "InvalidIdentityToken"] {
        let body = format!("<ErrorResponse><Error><Code>{code}</Code></Error></ErrorResponse>");
        for (failures, want) in [(2, "k s t"), (3, "cannot get keys")] {
            let answers = [vec![response(400, "", &body); failures], vec![keys_as_xml()]].concat();
            let mock = Mock::answering(&answers);
            let shown = shown(&role(&mock, &variables), end() - HOUR);
            assert!(shown.contains(want) && mock.seen().len() == 3, "{code}: {shown}");
        }
    }
}

/// AWS SDKs and Tools Reference Guide, "Container credential provider".
#[test]
fn the_pod_identity_agent_gets_the_token() {
    let (mock, dir) = (Mock::answering(&[keys_as_json("k")]), tempfile::tempdir().unwrap());
    let file = dir.path().join("token");
    fs::write(&file, "the token\n").unwrap();
    let variables = format!(
        "AWS_CONTAINER_CREDENTIALS_FULL_URI={}/v1/credentials \
         AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE={}",
        mock.url(),
        file.display()
    );
    assert_eq!(shown(&role(&mock, &variables), end() - HOUR), "k s t");
    let [Seen { url, headers, .. }] = &mock.seen()[..] else { panic!("one request") };
    assert_eq!([url, &headers["authorization"]], ["/v1/credentials", "the token"]);
}

/// Amazon EC2 User Guide, "Use the Instance Metadata Service": version 2.
#[test]
fn the_metadata_service_gets_its_session_token() {
    let mock = Mock::new(|seen| {
        let token = seen.headers.get("x-aws-ec2-metadata-token").map(String::as_str);
        let name = seen.url.strip_prefix("/latest/meta-data/iam/security-credentials/");
        match (seen.method.as_str(), name, token) {
            ("PUT", None, None) if seen.url == "/latest/api/token" => response(200, "", "session"),
            ("GET", Some(""), Some("session")) => response(200, "", "backups"),
            ("GET", Some("backups"), Some("session")) => keys_as_json("k"),
            _ => response(401, "", ""),
        }
    });
    assert_eq!(shown(&role(&mock, ""), end() - HOUR), "k s t");
}

#[test]
fn keys_are_renewed_before_they_expire_and_outlast_an_outage() {
    let down = response(503, "", "");
    let mock = Mock::answering(&[down.clone(), keys_as_json("1"), keys_as_json("2"), down]);
    let (role, second) = (of_container(&mock), Duration::from_secs(1));
    for (left, want, requests) in [
        (HOUR, "1 s t", 2),
        (RENEW_BEFORE + second, "1 s t", 2),
        (RENEW_BEFORE, "2 s t", 3),
        (RENEW_BEFORE - second, "2 s t", 3),
        (2 * second, "2 s t", 6),
        (second, "2 s t", 6),
        (Duration::ZERO, "by the role of the container", 9),
    ] {
        let shown = shown(&role, end() - left);
        assert!(shown.contains(want), "{left:?}: {shown}");
        assert_eq!(mock.seen().len(), requests, "{left:?}");
    }
}

#[test]
fn failures_are_named_without_keys() {
    for (answer, want) in [
        (response(403, "", "no association"), "no association"),
        (response(200, "", r#""hunter2""#), "failed to parse"),
        (keys_as_json(""), "no temporary key"),
        (response(200, "", &"x".repeat(1 << 20)), "failed to parse"),
    ] {
        let mock = Mock::answering(&[answer]);
        let shown = shown(&of_container(&mock), end() - HOUR);
        assert!(shown.contains(want) && !shown.contains("hunter2"), "{shown}");
    }
    let mock = Mock::answering(&[SILENCE.to_owned(), response(404, "", "")]);
    let shown = shown(&role(&mock, ""), end() - HOUR);
    assert!(shown.contains("no credentials for S3") && shown.contains("hop limit"), "{shown}");
}

#[test]
fn the_metadata_service_can_be_turned_off() {
    let find = |name: &str| (name == "AWS_EC2_METADATA_DISABLED").then(|| "True".into());
    assert!(Role::new(Environment(&find)).unwrap().is_none());
}
