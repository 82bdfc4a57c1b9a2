//! How a node treats a command before it begins. Commands on keys derive this from their rows. All
//! others, and each of their subcommands, state it.

/// The properties of a command that decide whether it is refused, waits, or is queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Treatment {
    /// What it reads or changes, and so which earlier commands it waits for.
    pub reach: Reach,
    /// What becomes of it between `MULTI` and `EXEC`.
    pub in_multi: InMulti,
    /// The kinds of `CLIENT PAUSE` that hold it.
    pub paused_by: PausedBy,
    /// It leaves an element only with its client, and does not block.
    pub is_pop: bool,
    /// It waits until a starting node has the settings and libraries of the controller.
    pub needs_settings: bool,
}

/// What a command reads or changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// Only state of its connection that earlier commands no longer depend on.
    Connection,
    /// State of its connection that they do depend on, such as their order.
    Pipeline,
    /// Keys, through the engine.
    Keys,
    /// The subscribers of all nodes, by a message.
    Subscribers,
    /// The subscriptions of its connection.
    Subscriptions,
    /// The clients of all nodes, by a query.
    AllCores,
    /// Anything else that other clients can see or change.
    Node,
}

/// What becomes of a command in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InMulti {
    /// It is not queued.
    AtOnce,
    /// The engine executes it with the other commands on keys.
    Committed,
    /// The node executes it after the commit.
    AfterCommit,
    /// The same, with a reply that may be far longer than its arguments.
    Report,
    /// It fails the transaction: it needs the engine, or changes how `EXEC` is answered.
    Refused,
    /// It fails the transaction, whose reply cannot wait for other cores.
    WaitsForCores,
    /// It fails the transaction: Redis would execute it, and Coracle cannot.
    Unsupported,
}

/// The kinds of `CLIENT PAUSE` that hold a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PausedBy {
    /// No restart of one node ends a pause, so an operator must be able to see and end it, and
    /// nodes must start.
    Nothing,
    /// Only `ALL`.
    All,
    /// `WRITE` and `ALL`.
    Write,
    /// Those that hold a command of the transaction that it executes.
    Queued,
}
