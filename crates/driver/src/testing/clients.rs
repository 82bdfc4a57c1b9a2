//! Clients of a test cluster.

use coracle_engine::command::{Command, decode};
use coracle_engine::{ClientId, CoreAddr, Input, ReadMode, Reply, Request, Token, Via};

use crate::testing::Cluster;

impl Cluster {
    /// Sends a command to a core as a client on a fresh connection of the plain port would.
    pub fn submit(&mut self, at: CoreAddr, args: &[&[u8]]) -> Token {
        self.submit_as(at, Via::Plain, ReadMode::Leader, None, args)
    }

    /// Sends a command to a core, on a fresh connection or on that of an earlier command.
    pub fn submit_as(
        &mut self,
        at: CoreAddr,
        via: Via,
        read_mode: ReadMode,
        behind: Option<Token>,
        args: &[&[u8]],
    ) -> Token {
        match decode(args, self.wall_of(at.node.get())) {
            Ok(command) => self.submit_all(at, via, read_mode, behind, vec![command])[0],
            Err(reply) => {
                let token = self.token();
                self.answers.insert(token, Some(reply));
                token
            }
        }
    }

    /// Sends commands that arrive together on one connection.
    pub fn submit_all(
        &mut self,
        at: CoreAddr,
        via: Via,
        read_mode: ReadMode,
        behind: Option<Token>,
        commands: Vec<Command>,
    ) -> Vec<Token> {
        let now = self.wall_of(at.node.get());
        self.tell_boot(at);
        let client = behind.map(|behind| self.clients[&behind]).unwrap_or_else(|| {
            self.connections += 1;
            ClientId(self.connections)
        });
        let mut tokens = Vec::new();
        for command in commands {
            let token = self.token();
            self.answers.insert(token, None);
            self.clients.insert(token, client);
            tokens.push(token);
            let request = Request { client, token, via, read_mode, at: now, command };
            self.core_mut(at).handle(Input::Request(request));
        }
        self.settle(at);
        tokens
    }

    /// Commands of the connection of `token` that have not begun.
    pub fn waiting(&self, at: CoreAddr, token: Token) -> usize {
        self.core(at).waiting_commands(self.clients[&token])
    }

    /// The connection of `token`.
    pub fn client_of(&self, token: Token) -> ClientId {
        self.clients[&token]
    }

    /// Whether the connection is to be closed in place of the answer to `token`.
    pub fn is_disconnected(&self, token: Token) -> bool {
        self.disconnects.contains(&token)
    }

    fn token(&mut self) -> Token {
        self.next_token += 1;
        Token(self.next_token - 1)
    }

    /// The answer to a command, if it has come.
    pub fn answer(&self, token: Token) -> Option<&Reply> {
        self.answers.get(&token)?.as_ref()
    }

    /// Runs until a command is answered. Panics if that takes more than 100000 steps.
    pub fn wait(&mut self, token: Token) -> Reply {
        let answered = self.run_until(100_000, |cluster| cluster.answer(token).is_some());
        assert!(answered, "no answer to {token:?}");
        self.answers.remove(&token).flatten().expect("just seen")
    }

    /// Sends a command, words separated by single spaces, and waits for the answer.
    pub fn call(&mut self, at: CoreAddr, command: &str) -> Reply {
        let args: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
        let token = self.submit(at, &args);
        self.wait(token)
    }
}
