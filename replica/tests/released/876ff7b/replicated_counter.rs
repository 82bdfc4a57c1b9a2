//! A replicated counter. Type a number to add it, `get` to read, or `status`. Start one per id:
//! `replicated_counter 1 data/1 1=127.0.0.1:7001,2=127.0.0.1:7002,3=127.0.0.1:7003`

use std::io::{self, Read, Write};

use coracle_replica::{Options, Replica, StateMachine, parse_members};

struct Counter(i64);

impl StateMachine for Counter {
    type Output = i64;

    fn apply(&mut self, command: &[u8]) -> i64 {
        self.0 = self.0.saturating_add(command.try_into().map_or(0, i64::from_le_bytes));
        self.0
    }

    fn write_snapshot(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&self.0.to_le_bytes())
    }

    fn read_snapshot(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        from.read_exact(&mut bytes)?;
        self.0 = i64::from_le_bytes(bytes);
        Ok(())
    }
}

fn main() -> anyhow::Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, id, dir, members] = &args[..] else {
        anyhow::bail!("usage: replicated_counter ID DIR ID=HOST:PORT,...");
    };
    let options = Options::new("counter", id.parse()?, dir, parse_members(members)?);
    let replica = Replica::start(options, Counter(0))?;
    for line in io::stdin().lines() {
        let answer = match line?.trim() {
            "" => continue,
            "get" => replica.read(|counter| counter.0.to_string()),
            "status" => replica.status().map(|status| format!("{status:?}")),
            other => match other.parse::<i64>() {
                Ok(amount) => replica.replicate(amount.to_le_bytes()).map(|sum| sum.to_string()),
                Err(_) => Ok(format!("error: {other:?} is not a whole number, get or status")),
            },
        };
        writeln!(io::stdout(), "{}", answer.unwrap_or_else(|error| format!("error: {error}")))?;
    }
    Ok(replica.shutdown()?)
}
