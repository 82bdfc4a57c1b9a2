//! The steps for a new cluster in `docs/operations/security.md` work as printed.

use std::path::Path;
use std::process::Command;

use super::{Login, Site};
use crate::common::{CORACLE, Options};

const PAGE: &str = include_str!("../../../docs/operations/security.md");

#[test]
fn the_page_leads_from_nothing_to_tls_and_users() {
    let site = Site::new();
    let (_, rest) = PAGE.split_once("## A new cluster").expect("the section");
    let section = rest.split("\n## ").next().expect("split yields one part");
    let blocks: Vec<_> = section.split("```").skip(1).step_by(2).collect();
    let mut cluster = site.prepare(Options::default());
    let (folder, endpoint) = (Path::new(CORACLE).parent(), cluster.nodes[0].endpoint());
    let path = format!("{}:/usr/bin:/bin", folder.expect("a binary is in a folder").display());
    let run = |blocks: &[&str]| {
        let lines =
            blocks.iter().flat_map(|it| it.lines()).filter_map(|it| it.strip_prefix("   $ "));
        let script = lines.collect::<Vec<_>>().join("\n").replace("10.0.0.1", "127.0.0.1");
        let mut shell = Command::new("sh");
        shell.env_clear().env("PATH", &path).env("CORACLE_ENDPOINTS", &endpoint);
        let output = shell.current_dir(site.path("")).args(["-ec", &script]).output();
        assert!(output.as_ref().is_ok_and(|it| it.status.success()), "{script}: {output:?}");
    };
    run(&blocks[..1]);
    let settings = blocks[1].strip_prefix("toml").expect("the settings");
    site.configure(&settings.replace("/etc/coracle", "DIR"));
    for node in &mut cluster.nodes {
        let mut command = Command::new(CORACLE);
        // The working directory of the systemd unit.
        command.env_clear().current_dir("/");
        node.start_by(command);
    }
    run(&blocks[2..]);

    std::fs::copy(site.path("certs/ca.crt"), site.path("ca.crt")).expect("copy the CA");
    let node = &cluster.nodes[1];
    assert!(Login::PLAIN.refusal(node).contains("requires TLS"));
    assert!(site.login(None).refusal(node).starts_with("WRONGPASS"));
    let password = std::fs::read_to_string(site.path("shop-password")).expect("the password");
    let password = password.trim().to_owned().leak();
    let mut shop = Login { user: "shop", password, ..site.login(None) }.connect(node);
    assert_eq!(super::text(&shop.run("GET shop:greeting")), "hello");
    assert!(super::text(&shop.run("GET other")).starts_with("NOPERM"));
}
