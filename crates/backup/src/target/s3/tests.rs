//! What a healthy server does not show. `tests/e2e/backup_targets.rs` has a real one.

use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use httpdate::fmt_http_date;

use super::client::backoff;
use super::mock::{Mock, SECRET, SILENCE, Seen, TOKEN, refusal, response};
use super::*;

/// Amazon S3 API Reference, "Error responses".
#[test]
fn transient_failures_are_retried_a_few_times() {
    let whole = response(200, "", "value");
    let failures = [
        refusal(500, "InternalError"),
        response(502, "", "<html>"),
        refusal(503, "SlowDown"),
        response(504, "", ""),
        response(429, "", ""),
        response(408, "", ""),
        refusal(400, "RequestTimeout"),
        refusal(400, "BadDigest"),
        refusal(409, "ConditionalRequestConflict"),
        String::new(),
        whole[..20].to_owned(),
        whole[..whole.len() - 2].to_owned(),
    ];
    for failure in failures {
        let mock = Mock::answering(&[failure.clone(), failure.clone(), whole.clone()]);
        assert_eq!(mock.client("b").read("x", None, 9), Ok(Some(b"value".into())), "{failure}");
        let mock = Mock::answering(&[failure]);
        let error = mock.client("b").put("x", b"abc").unwrap_err();
        assert!(error.cause.ends_with("(4 attempts)"), "{error}");
        let uploads = mock.seen().into_iter().map(|it| it.body + " " + &it.headers["content-md5"]);
        assert_eq!(uploads.collect::<Vec<_>>(), ["abc kAFQmDzST7DWlj99KOF/cg=="; 4]);
    }
}

#[test]
fn a_silent_server_is_given_up() {
    let mock = Mock::answering(&[SILENCE.to_owned()]);
    let mut s3 = mock.client("b");
    s3.client.timeouts.silence = Duration::from_millis(20);
    let error = s3.delete("x").unwrap_err();
    assert!(error.cause.contains("timeout") && error.cause.contains("4 attempts"), "{error}");
}

#[test]
fn backoff_doubles_with_jitter_up_to_a_limit() {
    let second = Duration::from_secs(1);
    for (attempt, ceiling) in [(1, second), (2, second * 2), (5, second * 16), (99, second * 20)] {
        let waits: Vec<_> = (0..200).map(|_| backoff(second, attempt, Duration::ZERO)).collect();
        let (least, most) = (*waits.iter().min().unwrap(), *waits.iter().max().unwrap());
        assert!(least < ceiling / 2 && ceiling / 2 < most && most <= ceiling, "{attempt}");
    }
    assert_eq!(backoff(second, 1, second * 5), second * 5, "Retry-After");
    assert_eq!(backoff(second, 1, Duration::MAX), second * 20);
}

#[test]
fn refusals_name_the_fix_and_are_not_retried() {
    let late =
        format!("date: {}\r\n", fmt_http_date(SystemTime::now() + Duration::from_secs(7200)));
    let elsewhere = "<Code>AuthorizationQueryParametersError</Code><Region>eu-north-1</Region>";
    let cases = [
        (refusal(403, "InvalidAccessKeyId"), "check AWS_ACCESS_KEY_ID"),
        (refusal(403, "SignatureDoesNotMatch"), "check AWS_SECRET_ACCESS_KEY"),
        (refusal(400, "ExpiredToken"), "new temporary credentials"),
        (refusal(403, "AccessDenied"), "s3:PutObject"),
        (refusal(403, "RequestTimeTooSkewed"), "set the clock"),
        (response(403, &late, "<Code>AccessDenied</Code>"), "minutes off the server's"),
        (refusal(404, "NoSuchBucket"), "create the bucket"),
        (response(404, "", "<html>"), "names an S3 server"),
        (response(301, "x-amz-bucket-region: eu-west-3\r\n", ""), "AWS_REGION=eu-west-3"),
        (response(400, "", elsewhere), "AWS_REGION=eu-north-1"),
        (response(307, "location: /other\r\n", ""), "those of the bucket"),
        (refusal(403, "QuotaExceeded"), "raise the quota"),
        (refusal(507, "XMinioStorageFull"), "raise the quota"),
    ];
    for (answer, fix) in cases {
        let mock = Mock::answering(&[answer]);
        let s3 = mock.client("b/p");
        let errors = [
            s3.read("x", None, 1).unwrap_err(),
            s3.put("x", &vec![0; 8 << 20]).unwrap_err(),
            s3.delete("x").unwrap_err(),
            s3.list("x").unwrap_err(),
        ];
        assert_eq!(mock.seen().len(), errors.len(), "{errors:?}");
        for error in errors {
            assert!(error.what.ends_with(" s3://b/p/x") && error.fix.contains(fix), "{error}");
            assert_eq!(error.is_full_disk, fix == "raise the quota");
        }
    }
}

#[test]
fn errors_repeat_no_secret_and_no_control_character() {
    let mock = Mock::new(|request| {
        let message = format!("\x1b[2Jbad {} {SECRET} '{TOKEN}' {}", request.url, "x".repeat(999));
        response(403, "", &format!("<Code>No</Code><Message>{message}</Message>"))
    });
    let error = mock.client("b").delete("x").unwrap_err();
    let shown = error.to_string();
    assert!(shown.contains("403 No: \\x1b[2Jbad … … '…' xxx"), "{shown}");
    assert!(error.cause.len() < 400, "{shown}");
    assert!(mock.seen()[0].url.contains("X-Amz-Security-Token=the%2Fsession%2Btoken"));
}

#[test]
fn only_the_range_that_was_asked_for_is_accepted() {
    let read = |answer| Mock::answering(&[answer]).client("b").read("x", Some(2), 3);
    let range = |range: &str| response(206, &format!("content-range: bytes {range}/9\r\n"), "cde");
    assert_eq!(read(range("2-4")), Ok(Some(b"cde".into())));
    assert_eq!(read(refusal(416, "InvalidRange")), Ok(Some(Vec::new())));
    for wrong in [response(200, "", "abcdefghi"), range("0-2"), response(206, "", "cde")] {
        assert!(read(wrong).unwrap_err().cause.contains("did not send the range"));
    }
}

fn page(keys: &[&str], next: Option<&str>) -> String {
    let mut xml = format!(
        "<ListBucketResult xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
         <EncodingType>url</EncodingType><IsTruncated>{}</IsTruncated>\
         <NextContinuationToken>{}</NextContinuationToken>",
        next.is_some(),
        next.unwrap_or_default()
    );
    xml.extend(
        keys.iter().map(|key| format!("<Contents><Key>{key}</Key><Size>7</Size></Contents>")),
    );
    response(200, "", &(xml + "</ListBucketResult>"))
}

#[test]
fn listings_are_followed_to_their_end() {
    let mock = Mock::answering(&[
        page(&["a+%2B%C3%A4/d/1"], Some("t/+=")),
        page(&[], Some("u")),
        refusal(503, "SlowDown"),
        page(&["a%20%2B%C3%A4/d/2%26", "a+%2B%C3%A4/d/deeper/3"], None),
    ]);
    assert_eq!(mock.client("b/a +ä/").list("d"), Ok(vec![("d/1".into(), 7), ("d/2&".into(), 7)]));
    let seen = mock.seen();
    assert!(seen.iter().all(|it| it.url.contains("prefix=a%20%2B%C3%A4%2Fd%2F")));
    let tokens =
        seen.iter().map(|it| it.url.split("continuation-token=").nth(1)?.split('&').next());
    assert_eq!(tokens.collect::<Vec<_>>(), [None, Some("t%2F%2B%3D"), Some("u"), Some("u")]);
}

/// A part of a listing must never be taken for the whole, because pruning relies on it.
#[test]
fn doubtful_listings_are_errors() {
    let cases = [
        (page(&["d/1"], Some("")), "no complete listing"),
        (response(200, "", "<html>Welcome</html>"), "no complete listing"),
        (response(200, "", ""), "no complete listing"),
        (response(200, "", "<ListBucketResult><Name>b</Name>"), "no complete listing"),
        (page(&["d/1"], Some("again")), "does not end"),
        (page(&["dd/1"], None), "outside the prefix"),
    ];
    for (answer, cause) in cases {
        let error = Mock::answering(&[answer]).client("b").list("d").unwrap_err();
        assert!(error.cause.contains(cause), "{error}");
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Conditions {
    #[default]
    Checked,
    Ignored,
    NotImplemented,
    NoEtagMatches,
}

/// A server that has only the lock. Its clock is in 1970, and stands still.
#[derive(Default)]
struct Store {
    conditions: Conditions,
    now_s: u64,
    /// The text, and when it was written.
    lock: Option<(String, u64)>,
    /// Written right before the next write arrives.
    rival: Option<&'static str>,
    loses_replies: u32,
    is_down: bool,
    on_write: Option<mpsc::Sender<()>>,
}

impl Store {
    fn start(conditions: Conditions) -> (Arc<Mutex<Self>>, Mock) {
        let store = Arc::new(Mutex::new(Self { conditions, ..Self::default() }));
        (Arc::clone(&store), Mock::new(move |request| store.lock().unwrap().answer(request)))
    }

    fn etag(&self) -> Option<String> {
        let (text, _) = self.lock.as_ref()?;
        Some(format!("\"{}\"", text.replace(|c: char| !c.is_ascii_alphanumeric(), "")))
    }

    fn answer(&mut self, request: &Seen) -> String {
        let date = |seconds| fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds));
        match (request.method.as_str(), &self.lock) {
            _ if self.is_down => refusal(503, "ServiceUnavailable"),
            ("GET", None) => refusal(404, "NoSuchKey"),
            ("GET", Some((text, written_s))) => {
                let (now, then, etag) = (date(self.now_s), date(*written_s), self.etag().unwrap());
                response(
                    200,
                    &format!("date: {now}\r\nlast-modified: {then}\r\netag: {etag}\r\n"),
                    text,
                )
            }
            ("PUT", _) => self.put(request),
            _ => {
                self.lock = None;
                response(204, "", "")
            }
        }
    }

    fn put(&mut self, request: &Seen) -> String {
        if let Some(rival) = self.rival.take() {
            self.lock = Some((rival.to_owned(), self.now_s));
        }
        let (etag, is_new) =
            (request.headers.get("if-match"), request.headers.contains_key("if-none-match"));
        let is_met = match self.conditions {
            Conditions::NotImplemented if is_new || etag.is_some() => {
                return refusal(501, "NotImplemented");
            }
            Conditions::Ignored => true,
            _ if is_new => self.lock.is_none(),
            Conditions::NoEtagMatches => etag.is_none(),
            _ => etag.is_none() || etag == self.etag().as_ref(),
        };
        if !is_met {
            return refusal(412, "PreconditionFailed");
        }
        self.lock = Some((request.body.clone(), self.now_s));
        let _ = self.on_write.as_ref().map(|written| written.send(()));
        if self.loses_replies > 0 {
            self.loses_replies -= 1;
            return String::new();
        }
        response(200, "", "")
    }
}

/// A lock that only `check` renews, like that of a suspended process.
fn unattended(s3: &S3) -> Result<Lease<'_>, Fatal> {
    Lease::acquire(&s3.client, &s3.holding, Duration::from_secs(3600))
}

#[test]
fn a_lock_lapses_by_the_clock_of_the_server() {
    use Conditions::{Checked, Ignored, NoEtagMatches, NotImplemented};
    for conditions in [Checked, Ignored, NotImplemented, NoEtagMatches] {
        let (store, mock) = Store::start(conditions);
        let s3 = mock.client("b");
        let first = unattended(&s3).unwrap();
        store.lock().unwrap().now_s = 1000;
        assert_eq!(first.check(), Ok(()), "{conditions:?}: lapsed, but nobody took it");
        store.lock().unwrap().now_s = 1059;
        let error = unattended(&s3).err().unwrap();
        assert!(error.cause.contains(&format!("process {} on ", std::process::id())), "{error}");
        assert!(error.fix.ends_with("lapses in 1 s"), "{error}");
        store.lock().unwrap().now_s = 1060;
        let second = unattended(&s3).unwrap();
        assert!(first.check().unwrap_err().cause.contains("taken over by process"));
        drop(first);
        assert_eq!(second.check(), Ok(()), "{conditions:?}: a loser removes nothing");
        drop(second);
        assert_eq!(store.lock().unwrap().lock, None);
    }
}

#[test]
fn a_write_between_reading_and_writing_the_lock_wins() {
    let (store, mock) = Store::start(Conditions::Checked);
    let s3 = mock.client("b");
    for lapsed in [None, Some(("old".to_owned(), 0))] {
        *store.lock().unwrap() =
            Store { lock: lapsed, now_s: 99, rival: Some("rival"), ..Store::default() };
        assert_eq!(unattended(&s3).err().unwrap().cause, "the lock is held by rival");
    }
    store.lock().unwrap().lock = None;
    let lease = unattended(&s3).unwrap();
    let mut locked = store.lock().unwrap();
    (locked.now_s, locked.rival) = (130, Some("rival"));
    drop(locked);
    assert_eq!(lease.check().unwrap_err().cause, "it was taken over by rival");
}

#[test]
fn a_lock_survives_lost_replies_and_outages() {
    let (store, mock) = Store::start(Conditions::Checked);
    let s3 = mock.client("b");
    store.lock().unwrap().loses_replies = 2;
    let lease = unattended(&s3).unwrap();
    store.lock().unwrap().now_s = 30;
    assert_eq!(lease.check(), Ok(()));
    assert_eq!(store.lock().unwrap().loses_replies, 0);
    store.lock().unwrap().is_down = true;
    assert!(lease.check().unwrap_err().cause.contains("503"));
    store.lock().unwrap().is_down = false;
    assert_eq!(lease.check(), Ok(()));
}

#[test]
fn a_thread_renews_the_lock() {
    let (store, mock) = Store::start(Conditions::Checked);
    let s3 = mock.client("b");
    let _lease = Lease::acquire(&s3.client, &s3.holding, Duration::from_millis(1)).unwrap();
    let (on_write, written) = mpsc::channel();
    let mut locked = store.lock().unwrap();
    (locked.now_s, locked.on_write) = (1000, Some(on_write));
    drop(locked);
    written.recv_timeout(Duration::from_secs(60)).unwrap();
    assert!(unattended(&s3).err().unwrap().fix.ends_with("lapses in 60 s"));
}

#[test]
fn a_young_lock_is_checked_and_released_without_a_write() {
    let (store, mock) = Store::start(Conditions::Checked);
    let s3 = mock.client("b");
    let lease = unattended(&s3).unwrap();
    assert_eq!(lease.check(), Ok(()));
    s3.stop_writing();
    assert_eq!(store.lock().unwrap().lock, None);
    assert!(lease.check().is_err() && unattended(&s3).is_err());
    assert_eq!(mock.seen().iter().filter(|it| it.method == "PUT").count(), 1);
}
