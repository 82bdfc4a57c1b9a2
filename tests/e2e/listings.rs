//! Scripts that list keys are atomic on real nodes, also beside a client that creates keys.

use std::thread;

use coracle_engine::{FeatureLevel, Reply};

use crate::common::{Cluster, Options, wait_until};

const TAKE: &str = "if #redis.call('KEYS', 'slot:*') >= 2 then return 0 end \
                    redis.call('SET', KEYS[1], 1) return 1";
/// Deletes all keys, and returns how many `DBSIZE` has counted beyond them.
const CLEAR: &str = "local cursor, left = '0', redis.call('DBSIZE') repeat \
                     local page = redis.call('SCAN', cursor, 'COUNT', 500) cursor = page[1] \
                     if #page[2] > 0 then left = left - redis.call('DEL', unpack(page[2])) end \
                     until cursor == '0' return left";

#[test]
fn scripts_count_and_delete_keys_atomically() {
    let cluster = Cluster::start_with_all_buckets(&Options::default());
    for node in &cluster.nodes {
        wait_until("all features work", || node.configuration().level == FeatureLevel::NEWEST);
    }
    for database in [0, 100] {
        let connect = |number: usize| {
            let mut client = cluster.nodes[number % 3].client();
            assert_eq!(client.run(&format!("SELECT {database}")), Reply::OK);
            client
        };
        let mut clients: Vec<_> = (0..12).map(connect).collect();
        for (number, client) in clients.iter_mut().enumerate() {
            client.send(&["EVAL", TAKE, "1", &format!("slot:{number}")]).expect("send");
        }
        let replies: Vec<_> = clients.iter_mut().map(|it| it.reply().expect("a reply")).collect();
        let count = |answer| replies.iter().filter(|&it| *it == Reply::Integer(answer)).count();
        assert_eq!((count(1), count(0)), (2, 10), "{replies:?}");

        let mut client = connect(1);
        let clearing = thread::spawn(move || {
            [(); 5].map(|()| client.call(&["EVAL", CLEAR, "0"]).expect("a reply"))
        });
        for number in (0..u32::MAX).take_while(|_| !clearing.is_finished()) {
            assert_eq!(clients[0].run(&format!("SET key:{number} v")), Reply::OK);
        }
        assert_eq!(clearing.join().expect("it ends"), [0; 5].map(Reply::Integer));
    }
}
