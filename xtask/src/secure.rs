//! What a cluster of the client tests needs to require TLS, and its user with limited rights.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::context::{Context, read};

/// The password of the user `shop`.
pub(crate) const SHOP_PASSWORD: &str = "of-the-shop";

/// The keys and channels of an application.
const SHOP_RULES: &str = "~shop:* &shop:*";

/// Makes certificates and secrets in `dir`.
pub(crate) fn make_files(context: &Context, dir: &Path) -> Result<()> {
    run(context, dir, "cert ca --dir .")?;
    run(context, dir, "cert node 127.0.0.1 --name node --dir .")?;
    for name in ["password", "peer-secret"] {
        let path = dir.join(name);
        fs::write(&path, format!("the {name} of the cluster for the client tests"))
            .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o600)))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

/// The lines of a node's configuration file. They end with a table.
pub(crate) fn settings(dir: &Path) -> String {
    let [password, secret, cert, key, ca] =
        ["password", "peer-secret", "node.crt", "node.key", "ca.crt"].map(|name| dir.join(name));
    format!(
        "requirepass_file = {password:?}\npeer_secret_file = {secret:?}\n\n[tls]\n\
         cert_file = {cert:?}\nkey_file = {key:?}\nca_file = {ca:?}\n\
         clients = \"required\"\npeers = \"required\"\n"
    )
}

/// Waits until the cluster serves, and makes the user `shop`, who may also use Celery.
pub(crate) fn make_user(context: &Context, dir: &Path, port: u16) -> Result<()> {
    let access = format!("-u 127.0.0.1:{port} --cacert ca.crt --requirepass-file password");
    run(context, dir, &format!("ctl {access} status --wait --timeout 60"))?;
    let manual = read(&context.root().join("docs/job-queues.md"))?;
    let celery = manual.split("```").find(|it| it.starts_with("\n+@role-application ~celery"));
    let celery = celery.context("the manual has no rules for Celery")?.trim().replace('\n', " ");
    let user = format!("shop on >{SHOP_PASSWORD} {SHOP_RULES} {celery}");
    run(context, dir, &format!("cli {access} ACL SETUSER {user}"))
}

fn run(context: &Context, dir: &Path, line: &str) -> Result<()> {
    let mut command = Command::new(context.binary("coracle"));
    command.env_clear().current_dir(dir).args(line.split(' '));
    let output = command.output().context("cannot start coracle")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`coracle {line}` failed: {errors}");
    Ok(())
}
