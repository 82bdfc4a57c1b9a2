//! What transactions and scripts accept beside valid commands on keys. The cases share a cluster.

use coracle_engine::Reply;

use crate::common::client::{Client, words};
use crate::common::{Cluster, Options, wait_until};

#[test]
fn transactions_and_scripts_accept_what_redis_accepts() {
    let cluster = Cluster::start(&Options::default());
    for node in &cluster.nodes {
        wait_until("the node has the newest level", || {
            last(&mut node.client(), "SELECT 100;DBSIZE") == "0"
        });
    }
    let client = &mut cluster.nodes[0].client();
    a_wrong_argument_fails_only_its_command(client);
    scripts_ask_their_node(&cluster);
    for database in [1, 100] {
        client.run(&format!("SELECT {database}"));
        listings_see_earlier_writes(client);
        a_script_scans_while_it_writes(client);
    }
}

/// Sends commands, which `;` separates, at once. Returns the last reply.
fn last(client: &mut Client, commands: &str) -> String {
    client.send_raw(format!("{}\r\n", commands.replace(';', "\r\n")).as_bytes()).expect("sent");
    commands.split(';').fold(String::new(), |_, _| words(&client.reply().expect("a reply")))
}

fn eval(client: &mut Client, body: &str) -> String {
    words(&client.call(&["EVAL", body, "0"]).expect("a reply"))
}

fn a_wrong_argument_fails_only_its_command(client: &mut Client) {
    let long_pattern = format!("KEYS {}", "p".repeat(2000));
    for (command, want) in [
        ("SET k v EX 0", "1 ERR invalid expire time"),
        ("MSET a 1 b", "1 ERR wrong number"),
        ("EVALSHA f 0", "1 NOSCRIPT"),
        ("EVAL #!c 0", "1 ERR Invalid script shebang"),
        ("SCRIPT LOAD return(", "1 ERR Error compiling"),
        ("OBJECT HELP", "1 OBJECT"),
        ("CLIENT LIST", "1 id="),
        ("OBJECT ENCODING", "EXECABORT"),
        ("CLIENT SETNAME", "EXECABORT"),
        ("FLUSHDB", "EXECABORT"),
        (&long_pattern, "EXECABORT"),
    ] {
        let reply = last(client, &format!("MULTI;INCR n;{command};EXEC"));
        assert!(reply.starts_with(want), "{command}: {reply}");
        assert_eq!(last(client, "DEL n") == "0", want == "EXECABORT", "{command}");
    }
    let Reply::Integer(id) = client.run("KV.SESSION") else { panic!("no session") };
    for _attempt in 0..2 {
        let commands = format!("MULTI;SET k v x;INCR n;DBSIZE;KV.ONCE k {id} 1 0 EXEC");
        assert_eq!(last(client, &commands), "ERR syntax error 1 1");
    }
}

fn scripts_ask_their_node(cluster: &Cluster) {
    let mut subscribers: Vec<_> = cluster.nodes.iter().map(|node| node.client()).collect();
    for (client, line) in
        subscribers.iter_mut().zip(["SUBSCRIBE c1", "PSUBSCRIBE c?", "SSUBSCRIBE c1"])
    {
        client.run(line);
    }
    for node in &cluster.nodes {
        // Two of the nodes leave the scripts of this database to its leader.
        let client = &mut node.client();
        client.run("SELECT 100");
        for (body, want) in [
            ("return {redis.call('PUBLISH', 'c1', 'm'), redis.call('SPUBLISH', 'c1', 'm')}", "2 1"),
            (
                "local n = 0
                 for i = 2, 120 do n = n + redis.call('PUBLISH', 'c' .. i, '') end return n",
                "8",
            ),
            ("return redis.call('PUBLISH', math.random(), '')", "0"),
            ("return redis.call('PUBSUB', 'NUMSUB', 'c1', 'c2')", "c1 1 c2 0"),
            ("return redis.call('INFO'):match('tcp_port:(%d+)')", &node.ports.plain.to_string()),
        ] {
            assert_eq!(eval(client, body), want, "{body}");
        }
        assert_eq!(last(client, "MULTI;PUBLISH c1 end;EXEC"), "2");
        let messages = [(); 2].map(|()| words(&subscribers[0].reply().expect("a message")));
        assert_eq!(messages, ["message c1 m", "message c1 end"]);
    }
}

fn listings_see_earlier_writes(client: &mut Client) {
    for (commands, want) in [
        ("DBSIZE;RANDOMKEY", "0 _"),
        ("SET a 1;RANDOMKEY;SADD b 1;DBSIZE;SCAN 0 TYPE set", "OK a 1 2 0 b"),
        ("KEYS *;RENAME a c;KEYS *;SCAN 0 MATCH [ac];DBSIZE", "a b OK b c 0 c 2"),
        ("MOVE b 2;RANDOMKEY;RANDOMKEY;DEL c;RANDOMKEY;DBSIZE", "1 c c 1 _ 0"),
    ] {
        assert_eq!(last(client, &format!("MULTI;{commands};EXEC")), want, "{commands}");
    }
    client.run("FLUSHALL");
}

fn a_script_scans_while_it_writes(client: &mut Client) {
    eval(client, "for i = 1, 600 do redis.call('SET', 'old:' .. i, i) end");
    let body = "local function each(pattern, act)
          local cursor, count = '0', 0
          repeat
            local page = redis.call('SCAN', cursor, 'MATCH', pattern, 'COUNT', 2)
            for _, key in ipairs(page[2]) do act(key) count = count + 1 end
            cursor = page[1]
          until cursor == '0'
          return count
        end
        return {
          each('old:*7', function(key) redis.call('SET', 'new:' .. key, 1) end),
          each('*', function(key) redis.call('UNLINK', key) end),
          each('*', error) }";
    assert_eq!(eval(client, body), "60 660 0");
    assert_eq!(last(client, "DBSIZE"), "0");
}
