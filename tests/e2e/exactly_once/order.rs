//! The client and the tools ask for bucket order, and work without it.

use coracle_client::{Client, Error, Options};
use coracle_dial::Dialer;

use super::proxy::Fault::{self, Refuse};
use super::proxy::Proxy;
use super::{command, patient};
use crate::common::client::text;
use crate::common::{self, Cluster};

/// What happens to the first `KV.ORDER`, and the order that the connection then has.
const CASES: [(&[Fault], &str); 4] = [
    (&[], "bucket"),
    (&[Refuse("ERR unknown command 'KV.ORDER'")], "connection"),
    (&[Refuse("NOPERM User app has no permissions to run the 'kv.order' command")], "connection"),
    (&[Fault::LoseReply], "bucket"),
];

#[tokio::test]
async fn the_client_asks_for_bucket_order_on_each_connection() -> Result<(), Error> {
    let cluster = Cluster::start(&common::Options::single());
    let proxy = Proxy::start(cluster.nodes[0].ports.plain);
    for (count, (faults, _)) in (1..).zip(CASES) {
        proxy.plan("KV.ORDER", faults);
        let options = Options { discover: false, ..patient() };
        let client = Client::connect_with([proxy.endpoint()], options).await?;
        assert_eq!(client.incr("first").await?, count, "{faults:?}");
        assert_eq!(proxy.seen("KV.ORDER")[0], ["KV.ORDER", "BUCKET"]);

        proxy.plan("KV.ONCE", &[Fault::LoseReply]);
        assert_eq!(client.incr("second").await?, count);
        assert_eq!(proxy.seen("KV.ORDER"), [["KV.ORDER", "BUCKET"]], "after reconnecting");

        let change = client.query::<()>(&command("KV.ORDER CONNECTION")).await;
        assert!(change.is_err_and(|error| error.changed_nothing()), "all calls share the order");
    }
    Ok(())
}

/// Backups, restores, imports and exports all connect in this way.
#[test]
fn the_tools_ask_for_bucket_order() {
    let cluster = Cluster::start(&common::Options::single());
    let proxy = Proxy::start(cluster.nodes[0].ports.plain);
    let tool = coracle_backup::Cluster::new(vec![proxy.endpoint(); 2], Dialer::default());
    tool.check().expect("one cluster");
    for (faults, order) in CASES {
        proxy.plan("KV.ORDER", faults);
        let mut connection = tool.connect().expect("a connection");
        assert_eq!(text(&connection.call(&[b"KV.ORDER"]).expect("a reply")), order, "{faults:?}");
    }
}
