//! `restore --match` and the keys that the cluster has too.

use coracle_engine::Reply;

use super::{assert_fails, contents, json, noise, run, scratch, single, stderr, write_all_types};
use crate::common::Cluster;
use crate::common::client::words;

fn write(cluster: &Cluster, lines: &[&str]) {
    let mut client = cluster.nodes[0].client();
    for line in lines {
        assert!(!matches!(client.run(line), Reply::Error(_)), "{line:.40}");
    }
}

#[test]
fn a_restore_succeeds_only_if_the_cluster_has_all_that_was_asked_for() {
    let (dir, cluster) = (scratch(), single(2));
    let restore =
        |flags: &str| run(&cluster, dir.path(), &format!("restore TARGET --match {flags}"));
    write_all_types(&cluster);
    let made = json(&cluster, dir.path(), "backup create TARGET");
    write(&cluster, &["SADD tags c", "XADD jobs 3-1 kind fax", "LPUSH long new"]);
    assert_eq!(json(&cluster, dir.path(), "restore TARGET --match *")["skipped"], made["keys"]);
    assert_fails(&restore("tpyo"), 1, "no key of backup 1 matches");
    for (key, change) in [
        ("invoice:1", "APPEND invoice:1 !"),
        ("long", "RPOP long"),
        ("user", "HSET user name Bob"),
        ("tags", "SREM tags a"),
        ("scores", "ZADD scores 2 a"),
        ("jobs", "XGROUP DESTROY jobs workers"),
        ("jobs", "XDEL jobs 2-1"),
        ("user", "SET user other"),
    ] {
        write(&cluster, &[change]);
        let before = contents(&cluster);
        assert_fails(&restore(key), 1, &format!("left out: key '{key}' of database 0"));
        assert_fails(&restore(&format!("{key} --keep-existing")), 0, "left out");
        assert!(contents(&cluster) == before, "{change}");
        assert!(restore(&format!("{key} --replace")).status.success());
    }
}

#[test]
fn a_merge_adds_what_collections_lack_and_can_be_repeated() {
    let (dir, cluster) = (scratch(), single(2));
    let long: Vec<_> = (0..600).map(|_| noise(1000)).collect();
    let wide: String = long.iter().map(|field| format!(" {field} v")).collect();
    write(
        &cluster,
        &[
            "LPUSH jobs a b b",
            &format!("RPUSH long {}", long.join(" ")),
            &format!("HSETEX wide EX 9000 FIELDS 600{wide}"),
            "SADD set a b",
            "ZADD scores -inf a 0.1 b",
            "HSET hash a 1 b 2",
            "HPEXPIREAT hash 4102444800000 FIELDS 1 b",
            "HSET other:conflict a old b old",
            "SET other:string old",
            "RPUSH other:type old",
            "XADD other:stream 1-1 f v",
        ],
    );
    json(&cluster, dir.path(), "backup create TARGET");
    write(&cluster, &["FLUSHALL", "LPUSH jobs b c", "RPUSH long new", "HSET wide new v"]);
    write(&cluster, &["SADD set c", "ZADD scores 3 c", "HSET hash c 3"]);
    let merge = "restore TARGET --match * --merge";
    assert_fails(&run(&cluster, dir.path(), "restore TARGET --match jobs"), 1, "--merge");
    for merged in [6, 0] {
        assert_eq!(json(&cluster, dir.path(), merge)["merged"], merged);
    }

    write(&cluster, &["DEL other:conflict other:stream", "HSET other:conflict a new"]);
    write(&cluster, &["MSET other:string new other:type new", "XADD other:stream 2-1 f v"]);
    let output = run(&cluster, dir.path(), merge);
    assert_fails(&output, 1, "in 4 keys");
    assert_eq!(stderr(&output).matches("left out: key 'other:").count(), 4);
    let mut client = cluster.nodes[0].client();
    for (line, want) in [
        ("LRANGE jobs 0 -1", "c b b a"),
        ("LRANGE long 0 -1", &format!("new {}", long.join(" "))),
        ("HLEN wide", "601"),
        ("SMISMEMBER set a b c", "1 1 1"),
        ("ZRANGE scores 0 -1 WITHSCORES", "a -inf b 0.1 c 3"),
        ("HMGET hash a b c", "1 2 3"),
        ("HPEXPIRETIME hash FIELDS 2 a b", "-1 4102444800000"),
        ("HMGET other:conflict a b", "new old"),
        ("MGET other:string other:type", "new new"),
    ] {
        let found = words(&client.run(line));
        assert!(found == want, "{line}: {found:.80}");
    }
}
