//! The steps of `docs/operations/security.md`, on a cluster that serves meanwhile.

use coracle_engine::Reply;
use coracle_tls::issue::{Authority, Validity};

use super::load::Load;
use super::recorder::Recorder;
use super::{FILES, Login, PASSWORD, SECRET, Site, assert_no_secret_is_logged, node_certificate};
use crate::common::client::{Client, text};
use crate::common::{Cluster, Options, alone, wait_until};

/// A cluster under load, with a connection to each node that lasts through all changes.
struct Operator {
    site: Site,
    cluster: Cluster,
    admins: Vec<Client>,
    load: Load,
}

impl Operator {
    /// Changes files, and has one node after the other reload them and replace its links.
    fn step(&mut self, change: impl FnOnce(&Site)) {
        let generation = |admin: &mut Client| admin.info::<String>("coracle_security_generation");
        let before: Vec<_> = self.admins.iter_mut().map(generation).collect();
        change(&self.site);
        for ((node, admin), before) in self.cluster.nodes.iter().zip(&mut self.admins).zip(before) {
            node.hang_up();
            wait_until("the node has reloaded, and replaced its links", || {
                generation(admin) != before
                    && admin.info::<String>("coracle_peer_links_outdated") == "0"
            });
        }
        self.load.wait_for_new_connections();
    }

    fn acl(&mut self, rules: &str) {
        assert_eq!(self.admins[0].run(&format!("ACL SETUSER {rules}")), Reply::OK, "{rules}");
    }

    fn turn_tls_on(&mut self) {
        self.step(|site| site.configure(&format!("[tls]\n{FILES}\npeers = 'accept'")));
        self.step(|site| site.configure(&format!("[tls]\n{FILES}\npeers = 'dial'")));
        self.load.switch_to(self.site.login(None));
        self.step(|site| site.configure(&format!("[tls]\n{FILES}\n{REQUIRED}")));
    }

    fn change_peer_secret(&mut self, old: &str, new: &str) {
        for lines in [format!("{old}\n{new}\n"), format!("{new}\r\n{old}\r\n"), new.to_owned()] {
            self.step(|site| {
                site.write("secret", lines);
                site.configure_tls(REQUIRED);
            });
        }
    }

    /// Returns the login of the applications.
    fn change_passwords(&mut self) -> Login {
        // Rules are logged, so these patterns stop short of the keys.
        self.acl("shop on >canary-1 ~can* &can* +@role-application");
        let first = Login { user: "shop", password: "canary-1", ..self.site.login(None) };
        self.load.switch_to(first.clone());
        self.acl("shop >canary-2");
        let second = Login { password: "canary-2", ..first.clone() };
        self.load.switch_to(second.clone());
        self.acl("shop <canary-1");
        assert!(first.refusal(&self.cluster.nodes[2]).starts_with("WRONGPASS"));
        second
    }

    fn replace_ca(&mut self, login: &Login) {
        let (old, ca) = (self.site.login(None), Authority::new(Validity::days(365)));
        let both = format!("{}{}", self.site.ca.own().certificate, ca.own().certificate);
        self.step(|site| site.write("ca.crt", both));
        self.load.switch_to(Login { tls: self.site.login(None).tls, ..login.clone() });
        self.step(|site| site.install("node", &node_certificate(&ca)));
        self.step(|site| site.write("ca.crt", &ca.own().certificate));
        self.load.switch_to(Login { tls: self.site.login(None).tls, ..login.clone() });
        assert!(old.refusal(&self.cluster.nodes[1]).contains("not signed by a trusted authority"));
    }
}

const REQUIRED: &str = "clients = 'required'\npeers = 'required'";

#[test]
fn tls_is_turned_on_and_ca_and_secrets_change_without_a_failed_command() {
    let _alone = alone();
    let site = Site::new();
    let mut cluster = site.prepare(Options::default());
    let recorder = Recorder::before(&mut cluster);
    Login::PLAIN.start(&mut cluster);
    let mut admins: Vec<_> = cluster.nodes.iter().map(|node| Login::PLAIN.connect(node)).collect();
    for admin in &mut admins {
        let preferred = "coracle_groups_with_preferred_leader";
        wait_until("leaderships are settled", || {
            admin.info_line(preferred).is_ok_and(|it| it == "4")
        });
    }
    let logged: Vec<_> = cluster.nodes.iter().map(|node| node.log().len()).collect();
    let addresses: Vec<_> = cluster.nodes.iter().map(Recorder::address).collect();
    let load = Load::start(&addresses, Login::PLAIN);
    load.wait_for_new_connections();
    assert!(recorder.take().iter().all(|seen| seen.canaries > 0), "it sees plain text");

    let mut operator = Operator { site, cluster, admins, load };
    operator.turn_tls_on();
    recorder.take();
    assert!(Login::PLAIN.refusal(&operator.cluster.nodes[0]).contains("requires TLS"));
    let refusal = text(&operator.admins[0].run("ACL SETUSER early on"));
    assert!(refusal.contains("peer_secret_file"), "{refusal}");
    operator.change_peer_secret(PASSWORD, SECRET);
    let login = operator.change_passwords();
    operator.replace_ca(&login);
    operator.change_peer_secret(SECRET, "canary-second-secret-of-the-nodes");

    let Operator { site, mut cluster, load, .. } = operator;
    load.stop();
    for seen in recorder.take() {
        assert!(seen.bytes > 100_000 && seen.canaries == 0, "{seen:?}");
    }
    for (node, logged) in cluster.nodes.iter().zip(logged) {
        let log = &node.log()[logged..];
        assert!(!log.contains("peer link lost") && !log.contains("our link"), "{log}");
    }
    assert_no_secret_is_logged(&cluster);
    // What the running nodes have reloaded also admits one that starts.
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    site.login(None).wait_until_healthy(&cluster.nodes[0]);
}
