//! Pays into an account and transfers half of the balance, each exactly once.
//!
//! `cargo run -p coracle-client --example bank -- HOST:PORT`

#![allow(clippy::print_stdout, reason = "an example shows its result")]

use coracle_client::{Client, Cmd, Error};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let client = Client::connect(std::env::args().skip(1)).await?;
    let (checking, savings) = payday(&client).await?;
    println!("checking {checking}, savings {savings}");
    Ok(())
}

pub(crate) async fn payday(client: &Client) -> Result<(i64, i64), Error> {
    let (checking, savings) = ("ada:checking", "ada:savings");
    client.incr_by(checking, 100).await?;
    let save_half = || async {
        let half = client.get::<i64>(checking).await?.unwrap_or(0) / 2;
        Ok(vec![Cmd::decr(checking, half), Cmd::incr(savings, half)])
    };
    client.update(checking, save_half).await
}
