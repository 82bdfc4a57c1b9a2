//! The command table: one row for each command, and one for each internal entry.
//! "Adding a command" in `CONTRIBUTING.md` has an example.
//!
//! A row has these parts, in this order. Those from `"syntax"` on are optional.
//!
//! | part | meaning |
//! |---|---|
//! | `Id "name" "since"` | the [`CommandId`], the name, and the version of Redis that added it |
//! | `String Fast [marks]` | its [`Family`], [`Speed`] and [`Mark`]s |
//! | `"summary"` | one sentence for `COMMAND DOCS` |
//! | `(name: Kind, …)` | the arguments that a client must send, see [`Arg`] |
//! | `"syntax"` | all arguments as Redis writes them, if more may follow |
//! | `tips[…]` | command tips for cluster clients |
//! | `scope(Node)` | the [`Scope`], if it does not follow from the operation |
//! | `{ reach: …, … }` | the [`Treatment`], unless it is a command on keys |
//! | `parse(module::function)` | a parser in `parse/`, for options and conversions |
//! | `like(Op, flags)` | it is encoded as an operation that is defined elsewhere |
//! | `op(Op = code) => module::function` | its own operation, with a handler in `execute/` |
//! | `op(Op = code, (name: Kind, …))` | the same, if the handler takes other arguments |
//! | `{ access: …, … }` | the [`Properties`] of that operation; the parser may choose others |
//! | `subcommands { … }` | id, name, further marks, arguments, treatment and summary of each |
//!
//! Arity, key positions, the flags of `COMMAND`, ACL categories and the validation of encoded
//! commands follow from these.

use crate::command::declare::{declare, first, signature, spec, stated, syntax};
use crate::command::flags::{self, IF_ABSENT, ONE_DATABASE, SINGLE, set, ttl};
use crate::command::properties::{Definition, Properties};
use crate::command::row::{Family, Mark, Marks, Names, Row, Speed};
use crate::command::signature::{Arg, Signature};
use crate::command::spec::{Scope, Spec};
use crate::command::treatment::{InMulti, PausedBy, Reach, Treatment};

declare! {
// Log entries and reads that are no command on keys: `Op = code [Access Role Old] (arguments)`.
entries {
    /// Advances a group's log clock and removes expired keys. The expiry of the header is the most
    /// keys to remove from each bucket.
    Clock = 17 [Write Internal Metadata] ();
    /// Starts a consistency check: every replica reports its digest as of this entry.
    Check = 18 [Write Internal Metadata] ();
    /// Records how many milliseconds the wall clock is ahead of log time, in the expiry of the
    /// header. The first one starts log time, at its timestamp.
    Time = 32 [Write Internal Metadata] ();

    /// A transaction on the keys of one bucket.
    Exec = 27 [Write Atomic Metadata] (command: Commands);
    /// A condition inside a transaction, which does nothing if the key has another version.
    Unchanged = 28 [Read Shard Metadata] (key: Key, version: Integer);
    /// Forwarded writes on one bucket. The batch itself is never logged.
    Writes = 30 [Write Batch Metadata] (command: Commands);
    /// Forwarded reads on one bucket.
    Reads = 31 [Read Batch Metadata] (command: Commands);
    /// The receipts of forwarded writes, see `forward_tag`.
    Resolve = 49 [Write Internal Metadata]
        (sender: Integer, start: Integer, end: Integer, acknowledged: Integer);
    /// A script with its keys and arguments.
    Script = 40 [Write Coordinator Rows] (body: Bytes, key: CountedKeys);
    /// A read of the whole keyspace as a part of a transaction.
    List = 201 [Read Coordinator Metadata] (read: Bytes);
    /// A part of a transaction whose reply is known, such as the error for a wrong argument.
    FixedReply = 202 [Read Coordinator Metadata] (reply: Bytes, key: CountedKeys);

    // These five have their database in the expiry of the header.
    /// Keys of a group's slots, from the slot of the header and this position on.
    Scan = 19 [Read Keyspace Metadata] (position: Integer, count: Integer, pattern: OptionalBytes);
    /// The number of keys in a group.
    Size = 20 [Read Keyspace Metadata] ();
    /// The key of a group that a random number selects.
    RandomKey = 21 [Read Keyspace Metadata] (dice: Integer);
    /// Removes all keys of a group, or with [`ONE_DATABASE`] those of one database.
    Flush = 22 [Write Keyspace Metadata] ();
    /// The matching keys of all groups. The receiving core turns it into scans.
    Keys = 23 [Read Keyspace Metadata] (pattern: Bytes);
    /// A step of a guard, see `guard`.
    Guard = 183 [Read Keyspace Metadata] (numbers: Bytes, own: Bytes, passing: Bytes, filter: Rest);
    /// `WAIT`. The receiving core turns it into [`Op::Holders`].
    Wait = 61 [Read Keyspace Metadata] (replicas: Integer, timeout: Integer);
    /// A log index (-1: the commit index), and the voting followers that have the log up to it.
    Holders = 62 [Read Keyspace Metadata] (index: Integer);
    /// Waits until keys of a shard have elements, see `poll`.
    Poll = 179 [Read Keyspace Metadata] (want: List);
    /// Waits for key events of a shard, see `events`.
    Events = 180 [Read Keyspace Metadata] (cursor: Integer, filter: Integer);
    /// How far the key events of a shard reach.
    JournalEnd = 181 [Read Keyspace Metadata] ();
    /// The events of a key, beside its change in a coordinator's entry.
    Note = 182 [Write Shard Metadata] (key: Key, writer: Integer, names: Bytes);
    /// The hold of a pop, beside the change of its queue in a coordinator's entry; see `holds`.
    Hold = 184 [Write Shard Metadata] (key: Key, hold: Bytes, released: Bytes);
    /// Ends the holds of a bucket that have these numbers.
    Release = 185 [Write Internal Metadata] (numbers: Bytes);
    /// The last entry of a whole group. Each of its shards has a log of its own from here on.
    Split = 187 [Write Internal Metadata] ();

    // From a coordinator to the leader of a shard, see `two_phase`.
    /// Versions and expiries of keys of one shard. The expiry of the header says for how many of
    /// them the values are wanted too.
    Fetch = 34 [Read Internal Metadata] (holder: TransactionIdOrEmpty, key: Keys);
    /// Executes commands on a clone of one version of a collection.
    Probe = 250 [Read Internal Metadata] (key: Key, version: Integer, seed: Integer, command: List);
    /// The change of a collection in an [`Op::Apply`] or [`Op::Prepare`].
    Splice = 63 [Write Shard Metadata] (key: Key, edits: Bytes);
    /// A whole transaction on one shard. It releases the locks of the holder.
    Apply = 35 [Write TwoPhase Ignored] (holder: TransactionIdOrEmpty, command: Commands);
    /// Locks the keys of the commands, and keeps the commands until the decision.
    Prepare = 36 [Write TwoPhase Ignored] (id: TransactionIdAndSlots, command: Commands);
    /// Commits or aborts, unless the deciding bucket has another decision.
    Decide = 37 [Write TwoPhase Metadata] (id: TransactionId, shards: Slots, reply: SavedReply);
    /// Delivers the decision to all buckets of a shard.
    Finish = 38 [Write TwoPhase Ignored] (id: TransactionId);
    /// Drops decisions that no participant needs any more.
    Forget = 39 [Write TwoPhase Ignored] (id: TransactionIds);
    /// A piece of a large transaction. Like a prepare it locks its keys, but it adds to the earlier
    /// pieces.
    Stage = 246 [Write TwoPhase Ignored] (id: TransactionId, piece: Integer, command: Commands);
    /// Applies or drops the first piece that each bucket has left, unless its number is higher.
    FinishPiece = 247 [Write TwoPhase Metadata] (id: TransactionId, piece: Integer);
    /// Tells a leader that the coordinator still works on a transaction.
    Renew = 248 [Read Internal Metadata] (id: TransactionId);
    /// A page of the rows of one version of a collection.
    Rows = 249 [Read Internal Metadata] (key: Key, version: Integer, rank: Integer);
    /// Commands for the leader of their shard to coordinate, see `delegation`. It is never logged.
    Delegate = 244 [Write Internal Metadata] (users: Integer, count: Integer, command: List);
    /// The answer to an [`Op::Delegate`], as a part of the [`Op::Apply`] with its changes.
    Receipt = 245 [Read Shard Metadata] (answer: Bytes);
    /// The reply that the session table of the key's bucket has for a command, in a list; null if
    /// it has none.
    Recall = 60 [Read Internal Metadata] (key: Key, tag: Tag);
    /// A step of `KV.BACKUP`, see `backup`.
    Backup = 230 [Read Internal Metadata]
        (first: Integer, second: Integer, page: Integer, since: Integer, committed: Bytes);
}

commands {
    // Connection and server.
    Ping "ping" "1.0.0" Connection Fast []
        "Returns the server's liveliness response."
        () "[message]" tips["request_policy:all_shards" "response_policy:all_succeeded"]
        scope(Node) { reach: Connection, in_multi: AfterCommit, paused_by: All };
    Echo "echo" "1.0.0" Connection Fast [Loading Stale]
        "Returns the given string."
        (message: Bytes) scope(Node) { reach: Connection, in_multi: AfterCommit, paused_by: All };
    Hello "hello" "6.0.0" Connection Fast [NoScript Loading Stale NoAuth AllowBusy]
        "Handshakes with the server."
        () "[protover [AUTH username password] [SETNAME clientname]]" scope(Node)
        { reach: Connection, in_multi: Refused, paused_by: Nothing };
    Auth "auth" "1.0.0" Connection Fast [NoScript Loading Stale NoAuth AllowBusy]
        "Authenticates the connection."
        (password: Bytes) "[username] password" scope(Node)
        { reach: Connection, in_multi: AfterCommit, paused_by: Nothing };
    Quit "quit" "1.0.0" Connection Fast [NoScript Loading Stale NoAuth AllowBusy]
        "Closes the connection."
        () "" scope(Node) { reach: Pipeline, in_multi: AtOnce, paused_by: All };
    Reset "reset" "6.2.0" Connection Fast [NoScript Loading Stale NoAuth AllowBusy]
        "Resets the connection."
        () scope(Node) { reach: Pipeline, in_multi: AtOnce, paused_by: All };
    Select "select" "1.0.0" Connection Fast [Loading Stale]
        "Changes the selected database. The ports of cores have only database 0."
        (index: Integer) scope(Node) { reach: Connection, in_multi: AfterCommit, paused_by: All };
    Client "client" "2.4.0" Connection Slow [NoScript Loading Stale]
        "Inspects and changes client connections."
        (subcommand: Bytes) "subcommand [arguments ...]" scope(Node)
        { reach: Node, in_multi: AfterCommit, paused_by: All }
        subcommands {
            ClientId "id" [] () { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Returns the id of the connection.";
            ClientGetName "getname" [] () { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Returns the name of the connection.";
            ClientSetName "setname" [] (name: Bytes)
                { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Sets the name of the connection.";
            ClientSetInfo "setinfo" [] (attribute: Bytes, value: Bytes)
                { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Sets the name or version of the client library.";
            ClientInfo "info" [] () { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Describes the connection.";
            ClientList "list" [Admin] () "[TYPE NORMAL | PUBSUB] [ID id [id ...]]"
                { reach: AllCores, in_multi: AfterCommit, paused_by: All }
                => "Lists the connections of all nodes; on a core's port, of this node.";
            ClientKill "kill" [Admin] (filter: Bytes) "ip:port | filter value [filter value ...]"
                { reach: Node, in_multi: WaitsForCores, paused_by: All }
                => "Closes connections of all nodes.";
            ClientUnblock "unblock" [Admin] (id: Integer) "client-id [TIMEOUT | ERROR]"
                { reach: Node, in_multi: WaitsForCores, paused_by: All }
                => "Ends the blocking command of a connection.";
            ClientPause "pause" [Admin] (timeout: Integer) "timeout [WRITE | ALL]"
                { reach: Node, in_multi: WaitsForCores, paused_by: All }
                => "Holds the writes, or all commands, of the clients of all nodes.";
            ClientUnpause "unpause" [Admin] ()
                { reach: Node, in_multi: WaitsForCores, paused_by: Nothing } => "Ends a pause.";
            ClientNoEvict "no-evict" [Admin] (state: Bytes)
                { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Accepted without effect.";
            ClientNoTouch "no-touch" [] (state: Bytes)
                { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Keeps the connection's commands out of KV.HOTKEYS.";
            ClientReply "reply" [] (mode: Bytes)
                { reach: Connection, in_multi: AfterCommit, paused_by: All }
                => "Turns replies ON or OFF, or SKIPs the next.";
            ClientTracking "tracking" [] (state: Bytes)
                "ON | OFF [REDIRECT client-id] [PREFIX prefix [PREFIX prefix ...]] [BCAST] [OPTIN] \
                 [OPTOUT] [NOLOOP]" { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Turns invalidations for a client-side cache on or off.";
            ClientCaching "caching" [] (mode: Bytes)
                { reach: Connection, in_multi: AfterCommit, paused_by: All }
                => "Says whether the keys of the next command are tracked.";
            ClientGetRedir "getredir" [] () { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Returns the id of the connection that gets the invalidations.";
            ClientTrackingInfo "trackinginfo" [] ()
                { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Describes the tracking of the connection.";
            ClientHelp "help" [] () { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Describes the subcommands.";
        };
    Command "command" "2.8.13" Server Slow [Loading Stale AclConnection]
        "Returns detailed information about all commands."
        () "[COUNT | DOCS [name ...] | GETKEYS command ... | INFO [name ...] | LIST]"
        tips["nondeterministic_output_order"] scope(Node)
        { reach: Node, in_multi: Report, paused_by: All }
        subcommands {
            CommandCount "count" [] () { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the number of commands.";
            CommandList "list" [] () "[FILTERBY MODULE name | ACLCAT category | PATTERN pattern]"
                { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the names of commands.";
            CommandInfo "info" [] () "[name ...]" { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the properties of commands.";
            CommandDocs "docs" [] () "[name ...]" { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the documentation of commands.";
            CommandGetKeys "getkeys" [] (command: Bytes) "command [arg ...]"
                { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the keys of a command line.";
            CommandHelp "help" [] () { reach: Node, in_multi: Report, paused_by: All }
                => "Describes the subcommands.";
        };
    Info "info" "1.0.0" Server Slow [Loading Stale AclDangerous]
        "Returns information and statistics about the server."
        () "[section ...]"
        tips["nondeterministic_output" "request_policy:all_shards" "response_policy:special"]
        scope(Node) { reach: Node, in_multi: AfterCommit, paused_by: Nothing };
    Config "config" "2.0.0" Server Slow [Admin NoScript Loading Stale NeedsSettings]
        "Reads and changes the configuration."
        (subcommand: Bytes) "GET pattern ... | SET name value ... | UNSET name ..." scope(Node)
        { reach: Node, in_multi: AfterCommit, paused_by: All }
        subcommands {
            ConfigGet "get" [] (parameter: Bytes) "parameter [parameter ...]"
                { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Returns the settings whose names match.";
            ConfigSet "set" [] (parameter: Bytes, value: Bytes)
                "parameter value [parameter value ...]"
                { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Stores settings for the whole cluster.";
            ConfigUnset "unset" [] (parameter: List)
                { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Removes stored settings, so that the files count.";
            ConfigResetStat "resetstat" [] () { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Resets the statistics of commands and errors.";
            ConfigHelp "help" [] () { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Describes the subcommands.";
        };
    Acl "acl" "6.0.0" Server Slow [NoScript Loading Stale]
        "Describes and changes the users of the cluster."
        (subcommand: Bytes) "subcommand [arguments ...]" scope(Node)
        { reach: Node, in_multi: Report, paused_by: All }
        subcommands {
            AclSetUser "setuser" [Admin] (username: Bytes) "username [rule ...]"
                { reach: Node, in_multi: WaitsForCores, paused_by: All }
                => "Creates or changes a user on all nodes.";
            AclDelUser "deluser" [Admin] (username: List)
                { reach: Node, in_multi: WaitsForCores, paused_by: All }
                => "Deletes users and closes their connections.";
            AclGetUser "getuser" [Admin] (username: Bytes)
                { reach: Node, in_multi: Report, paused_by: All } => "Returns the rules of a user.";
            AclList "list" [Admin] () { reach: Node, in_multi: Report, paused_by: All }
                => "Returns all users with their rules.";
            AclUsers "users" [Admin] () { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the names of all users.";
            AclWhoAmI "whoami" [] () { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the user of the connection.";
            AclCat "cat" [] () "[category]" { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the categories, or the commands of one.";
            AclGenPass "genpass" [] () "[bits]" { reach: Node, in_multi: Report, paused_by: All }
                => "Returns a random password.";
            AclDryRun "dryrun" [Admin] (username: Bytes, command: Bytes)
                "username command [arg ...]" { reach: Node, in_multi: Report, paused_by: All }
                => "Tells whether a user may execute a command.";
            AclLog "log" [Admin] () "[count | RESET]"
                { reach: Node, in_multi: Report, paused_by: All }
                => "Returns or forgets the commands and logins that this node has denied.";
            AclLoad "load" [Admin] () { reach: Node, in_multi: Report, paused_by: All }
                => "Returns an error: use coracle ctl acl import.";
            AclSave "save" [Admin] () { reach: Node, in_multi: Report, paused_by: All }
                => "Returns an error: every change is stored at once.";
            AclHelp "help" [] () { reach: Node, in_multi: Report, paused_by: All }
                => "Describes the subcommands.";
        };
    Cluster "cluster" "3.0.0" Cluster Slow [Stale]
        "Describes the cluster."
        (subcommand: Bytes) "subcommand [arguments ...]" tips["nondeterministic_output"]
        scope(Node) { reach: Node, in_multi: Report, paused_by: All }
        subcommands {
            ClusterSlots "slots" [] () { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the slot ranges with their endpoints.";
            ClusterShards "shards" [] () { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the endpoints with their slots.";
            ClusterNodes "nodes" [] () { reach: Node, in_multi: Report, paused_by: All }
                => "Returns all endpoints and the slots they lead.";
            ClusterInfo "info" [NeedsSettings] () { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the state of the cluster.";
            ClusterMyId "myid" [] () { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the id of the endpoint that answers.";
            ClusterMyShardId "myshardid" [] () { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the shard id of the endpoint that answers.";
            ClusterKeySlot "keyslot" [] (key: Bytes)
                { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the hash slot of a key.";
            ClusterCountKeysInSlot "countkeysinslot" [] (slot: Integer)
                { reach: Node, in_multi: Report, paused_by: All }
                => "Counts the keys of a slot in this core's replica.";
            ClusterGetKeysInSlot "getkeysinslot" [] (slot: Integer, count: Integer)
                { reach: Node, in_multi: Report, paused_by: All }
                => "Returns up to 1000 keys of a slot from this core's replica.";
            ClusterReplicas "replicas" [Admin] (node: Bytes)
                { reach: Node, in_multi: Report, paused_by: All }
                => "Returns an empty list: every endpoint is a master.";
            ClusterSlaves "slaves" [Admin] (node: Bytes)
                { reach: Node, in_multi: Report, paused_by: All }
                => "The old name of CLUSTER REPLICAS.";
            ClusterCountFailureReports "count-failure-reports" [Admin] (node: Bytes)
                { reach: Node, in_multi: Report, paused_by: All }
                => "Returns 0: failures are detected per Raft group.";
            ClusterDigests "digests" [Admin] () "[NOW]"
                { reach: Node, in_multi: WaitsForCores, paused_by: All }
                => "Returns the results of the last consistency checks.";
            ClusterHelp "help" [] () { reach: Node, in_multi: Report, paused_by: All }
                => "Describes the subcommands.";
        };
    ReadOnly "readonly" "3.0.0" Cluster Fast [Loading Stale AclConnection]
        "Lets any replica answer this connection's reads, still linearizable."
        () scope(Node) { reach: Connection, in_multi: AfterCommit, paused_by: All };
    ReadWrite "readwrite" "3.0.0" Cluster Fast [Loading Stale AclConnection]
        "Sends this connection's reads to leaders again."
        () scope(Node) { reach: Connection, in_multi: AfterCommit, paused_by: All };
    Asking "asking" "3.0.0" Cluster Fast [AclConnection]
        "Accepted for compatibility; slots never redirect with ASK."
        () scope(Node) { reach: Connection, in_multi: AfterCommit, paused_by: All };

    // Pub/sub.
    Subscribe "subscribe" "2.0.0" PubSub Slow [NoScript Loading Stale NeedsSettings]
        "Listens for messages that are published to channels."
        (channel: List) scope(Node)
        { reach: Subscriptions, in_multi: AfterCommit, paused_by: All };
    Unsubscribe "unsubscribe" "2.0.0" PubSub Slow [NoScript Loading Stale]
        "Stops listening to the given channels, or to all."
        (channel: Rest) scope(Node)
        { reach: Subscriptions, in_multi: AfterCommit, paused_by: All };
    PSubscribe "psubscribe" "2.0.0" PubSub Slow [NoScript Loading Stale NeedsSettings]
        "Listens for messages on all channels that match patterns."
        (pattern: List) scope(Node)
        { reach: Subscriptions, in_multi: AfterCommit, paused_by: All };
    PUnsubscribe "punsubscribe" "2.0.0" PubSub Slow [NoScript Loading Stale]
        "Stops listening to the given patterns, or to all."
        (pattern: Rest) scope(Node)
        { reach: Subscriptions, in_multi: AfterCommit, paused_by: All };
    SSubscribe "ssubscribe" "7.0.0" PubSub Slow [NoScript Loading Stale]
        "Listens for messages that are published to shard channels."
        (shardchannel: List) scope(Node)
        { reach: Subscriptions, in_multi: AfterCommit, paused_by: All };
    SUnsubscribe "sunsubscribe" "7.0.0" PubSub Slow [NoScript Loading Stale]
        "Stops listening to the given shard channels, or to all."
        (shardchannel: Rest) scope(Node)
        { reach: Subscriptions, in_multi: AfterCommit, paused_by: All };
    Publish "publish" "2.0.0" PubSub Fast [Loading Stale]
        "Sends a message to a channel's subscribers on all nodes, and counts them."
        (channel: Bytes, message: Bytes) scope(Node)
        { reach: Subscribers, in_multi: AfterCommit, paused_by: Write };
    SPublish "spublish" "7.0.0" PubSub Fast [Loading Stale]
        "Sends a message to a shard channel's subscribers on all nodes, and counts them."
        (shardchannel: Bytes, message: Bytes) scope(Node)
        { reach: Subscribers, in_multi: AfterCommit, paused_by: Write };
    PubSub "pubsub" "2.8.0" PubSub Slow [Loading Stale]
        "Describes the subscriptions of all nodes."
        (subcommand: Bytes) "subcommand [arguments ...]" scope(Node)
        { reach: AllCores, in_multi: AfterCommit, paused_by: All }
        subcommands {
            PubSubChannels "channels" [] () "[pattern]"
                { reach: AllCores, in_multi: AfterCommit, paused_by: All }
                => "Returns the channels that have subscribers.";
            PubSubNumSub "numsub" [] () "[channel ...]"
                { reach: AllCores, in_multi: AfterCommit, paused_by: All }
                => "Counts the subscribers of channels.";
            PubSubNumPat "numpat" [] () { reach: AllCores, in_multi: AfterCommit, paused_by: All }
                => "Counts the distinct patterns that have subscribers.";
            PubSubShardChannels "shardchannels" [] () "[pattern]"
                { reach: AllCores, in_multi: AfterCommit, paused_by: All }
                => "Returns the shard channels that have subscribers.";
            PubSubShardNumSub "shardnumsub" [] () "[shardchannel ...]"
                { reach: AllCores, in_multi: AfterCommit, paused_by: All }
                => "Counts the subscribers of shard channels.";
            PubSubHelp "help" [] () { reach: AllCores, in_multi: AfterCommit, paused_by: All }
                => "Describes the subcommands.";
        };

    // The whole keyspace.
    DbSize "dbsize" "1.0.0" Database Fast []
        "Returns the number of keys in the database."
        () tips["request_policy:all_shards" "response_policy:agg_sum"]
        parse(keyspace::size) like(Size);
    FlushAll "flushall" "1.0.0" Database Slow [AclDangerous]
        "Removes all keys."
        () "[ASYNC | SYNC]" tips["request_policy:all_shards" "response_policy:all_succeeded"]
        parse(keyspace::flush) like(Flush);
    FlushDb "flushdb" "1.0.0" Database Slow [AclDangerous]
        "Removes all keys of the database."
        () "[ASYNC | SYNC]" tips["request_policy:all_shards" "response_policy:all_succeeded"]
        parse(keyspace::flush_database) like(Flush, ONE_DATABASE);
    Keys "keys" "1.0.0" Generic Slow [AclDangerous]
        "Returns all key names that match a pattern, if they are not too many."
        (pattern: Bytes) tips["request_policy:all_shards" "nondeterministic_output_order"]
        parse(keyspace::keys) like(Keys);
    RandomKey "randomkey" "1.0.0" Generic Slow []
        "Returns a random key name."
        () tips["request_policy:all_shards" "response_policy:special" "nondeterministic_output"]
        parse(keyspace::random_key) like(RandomKey);
    Scan "scan" "2.8.0" Generic Slow []
        "Iterates over the key names."
        (cursor: Integer) "cursor [MATCH pattern] [COUNT count] [TYPE type]"
        tips["nondeterministic_output" "request_policy:special" "response_policy:special"]
        parse(keyspace::scan) like(Scan);

    // Monitoring and administration.
    Time "time" "2.6.0" Server Fast [Loading Stale]
        "Returns the server's time."
        () tips["nondeterministic_output"] scope(Node)
        { reach: Node, in_multi: AfterCommit, paused_by: All };
    Role "role" "2.8.12" Server Fast [NoScript Loading Stale AclAdmin]
        "Returns the replication role, which is master on every node."
        () scope(Node) { reach: Node, in_multi: AfterCommit, paused_by: All };
    SlowLog "slowlog" "2.2.12" Server Slow [Admin Loading Stale]
        "Returns or forgets the newest slow commands of this node."
        (subcommand: Bytes) "GET [count] | LEN | RESET"
        tips["request_policy:all_nodes" "nondeterministic_output"] scope(Node)
        { reach: Node, in_multi: Report, paused_by: All }
        subcommands {
            SlowLogGet "get" [] () "[count]" { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the newest slow commands of this node.";
            SlowLogLen "len" [] () { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the number of entries in the slow log.";
            SlowLogReset "reset" [] () { reach: Node, in_multi: Report, paused_by: All }
                => "Empties the slow log.";
            SlowLogHelp "help" [] () { reach: Node, in_multi: Report, paused_by: All }
                => "Describes the subcommands.";
        };
    Latency "latency" "2.8.13" Server Slow [Admin NoScript Loading Stale]
        "Returns latency spikes and histograms of this node."
        (subcommand: Bytes) "subcommand [arguments ...]"
        tips["request_policy:all_nodes" "nondeterministic_output"] scope(Node)
        { reach: Node, in_multi: Report, paused_by: All }
        subcommands {
            LatencyLatest "latest" [] () { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the newest and the longest spike of each event.";
            LatencyHistory "history" [] (event: Bytes)
                { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the newest spikes of an event.";
            LatencyReset "reset" [] () "[event ...]"
                { reach: Node, in_multi: Report, paused_by: All }
                => "Forgets the spikes of some or all events.";
            LatencyHistogram "histogram" [] () "[command ...]"
                { reach: Node, in_multi: Report, paused_by: All }
                => "Returns the latency distribution of commands.";
            LatencyDoctor "doctor" [] () { reach: Node, in_multi: Report, paused_by: All }
                => "Describes the spikes in words.";
            LatencyHelp "help" [] () { reach: Node, in_multi: Report, paused_by: All }
                => "Describes the subcommands.";
        };
    KvConfig "kv.config" "0.1.0" Cluster Slow [Admin NoScript]
        "Reads or stores a configuration of the cluster."
        (subcommand: Bytes) "subcommand [argument]" scope(Node)
        { reach: Node, in_multi: Refused, paused_by: Nothing }
        subcommands {
            KvConfigGet "get" [] () "[number]"
                { reach: Node, in_multi: Refused, paused_by: Nothing }
                => "Returns this node's configuration, or a numbered one from the controller.";
            KvConfigSet "set" [] (json: Bytes)
                { reach: Node, in_multi: Refused, paused_by: Nothing }
                => "Stores the next configuration.";
            KvConfigAdmits "admits" [] (handshake: Bytes)
                { reach: Node, in_multi: Refused, paused_by: Nothing }
                => "Tells a node whether its links would be admitted.";
            KvConfigHelp "help" [] () { reach: Node, in_multi: Refused, paused_by: Nothing }
                => "Describes the subcommands.";
        };
    KvStatus "kv.status" "0.1.0" Cluster Slow [Admin NoScript]
        "Returns the shards that this core holds and its load, or the history of its node."
        () "[HISTORY RECENT | DAY [unix-time-milliseconds]]" scope(Node)
        { reach: Node, in_multi: Report, paused_by: Nothing };
    KvBackup "kv.backup" "0.1.0" Cluster Slow [Admin NoScript]
        "Reads a shard for coracle backup."
        (step: Bytes, slot: Integer)
        "MARK | SEAL | OUTCOMES | OPEN | READ | KEEP | END slot [argument ...]"
        scope(Keyspace) parse(keyspace::backup) like(Backup);
    KvLoad "kv.load" "0.1.0" Cluster Slow [Admin NoScript Loading]
        "Serves a restore or an import, or abandons one."
        (subcommand: Bytes) "subcommand [argument]" scope(Node)
        { reach: Node, in_multi: Refused, paused_by: All }
        subcommands {
            KvLoadAbandon "abandon" [] () { reach: Node, in_multi: Refused, paused_by: All }
                => "Ends an unfinished restore or import, and keeps its keys.";
            KvLoadAttach "attach" [] (loader: Integer)
                { reach: Node, in_multi: Refused, paused_by: All }
                => "Makes the connection one of a loader.";
            KvLoadFollowed "followed" [] () { reach: Node, in_multi: Refused, paused_by: All }
                => "Returns the newest configuration that all reachable nodes follow.";
            KvLoadProgress "progress" [] () "[text]"
                { reach: Node, in_multi: Refused, paused_by: All }
                => "Returns or stores the progress of a loader.";
            KvLoadSessions "sessions" [] () { reach: Node, in_multi: Refused, paused_by: All }
                => "Returns how many client ids the cluster has handed out.";
            KvLoadHelp "help" [] () { reach: Node, in_multi: Refused, paused_by: All }
                => "Describes the subcommands.";
        };
    KvNoteBackup "kv.notebackup" "0.1.0" Cluster Slow [Admin NoScript Loading]
        "Stores the Unix time of the last backup, for monitoring."
        (milliseconds: Integer) "milliseconds [held]" scope(Node)
        { reach: Node, in_multi: Refused, paused_by: All };
    KvUsers "kv.users" "0.1.0" Cluster Slow [Admin NoScript Loading]
        "Stores the users of an ACL file."
        (subcommand: Bytes) "subcommand [file]" scope(Node)
        { reach: Node, in_multi: AfterCommit, paused_by: Write }
        op(MSetIfNewer = 231, (value: Pairs)) => string::mset_if_newer
        { access: Write, on: Shard, old: Short, growth: Replaces, cost: Constant, joins: false }
        subcommands {
            KvUsersCheck "check" [] (file: Bytes)
                { reach: Node, in_multi: WaitsForCores, paused_by: Write }
                => "Tells whether these users could be stored.";
            KvUsersImport "import" [] (file: Bytes)
                { reach: Node, in_multi: WaitsForCores, paused_by: Write }
                => "Stores these users in one change, and keeps the others.";
            KvUsersHelp "help" [] () { reach: Node, in_multi: AfterCommit, paused_by: Write }
                => "Describes the subcommands.";
        };
    Wait "wait" "3.0.0" Delivery Slow [Blocking AclConnection]
        "Blocks until the given number of replicas have the earlier writes of the connection."
        (numreplicas: Integer, timeout: Integer)
        tips["request_policy:all_shards" "response_policy:agg_min"] scope(Node)
        { reach: Node, in_multi: AfterCommit, paused_by: All };

    // Transactions.
    Multi "multi" "1.2.0" Transactions Fast [NoScript Loading Stale AllowBusy]
        "Starts a transaction: the commands that follow are executed together by EXEC."
        () scope(Transaction) { reach: Connection, in_multi: AtOnce, paused_by: All };
    Exec "exec" "1.2.0" Transactions Slow [NoScript Loading Stale SkipSlowLog]
        "Executes all commands of a transaction atomically."
        () scope(Transaction) { reach: Keys, in_multi: AtOnce, paused_by: Queued };
    Discard "discard" "2.0.0" Transactions Fast [NoScript Loading Stale AllowBusy]
        "Discards a transaction."
        () scope(Transaction) { reach: Connection, in_multi: AtOnce, paused_by: All };
    Watch "watch" "2.2.0" Transactions Fast [NoScript Loading Stale AllowBusy]
        "Makes the next transaction do nothing if one of these keys changes before it."
        (key: Keys) scope(Transaction) { reach: Keys, in_multi: AtOnce, paused_by: All }
        op(Version = 29) => generic::versions
        { access: Read, on: Shard, old: Metadata, growth: Never, cost: Constant, joins: false };
    Unwatch "unwatch" "2.2.0" Transactions Fast [NoScript Loading Stale AllowBusy]
        "Forgets about watched keys."
        () scope(Transaction) { reach: Connection, in_multi: AfterCommit, paused_by: All };

    // Strings.
    Get "get" "1.0.0" String Fast []
        "Returns the string value of a key."
        (key: Key) op(Get = 1) => string::get
        { access: Read, on: Shard, old: Returned, growth: Never, cost: Constant, joins: true };
    Set "set" "1.0.0" String Slow []
        "Sets the string value of a key, ignoring its type. The key is made if it does not exist."
        (key: Key, value: Value)
        "key value [NX | XX | IFEQ value | IFNE value | IFDEQ digest | IFDNE digest] [GET] [EX s | \
         PX ms | EXAT unix-s | PXAT unix-ms | KEEPTTL]"
        parse(string::set)
        op(Set = 2, (key: Key, value: Value, flags: Flags, expiry: Expiry)) => string::set
        { access: Write, on: Shard, old: Ignored, growth: Replaces, cost: Constant, joins: true };
    Put "put" "0.1.0" String Slow []
        "Another name for SET."
        (key: Key, value: Value)
        "key value [NX | XX | IFEQ value | IFNE value | IFDEQ digest | IFDNE digest] [GET] [EX s | \
         PX ms | EXAT unix-s | PXAT unix-ms | KEEPTTL]"
        parse(string::set) like(Set);
    Append "append" "2.0.0" String Fast []
        "Appends a string to the value of a key. Creates the key if it does not exist."
        (key: Key, value: Value) op(Append = 3) => string::append
        { access: Write, on: Shard, old: Bytes, growth: Appends, cost: Constant, joins: true };
    StrLen "strlen" "2.2.0" String Fast []
        "Returns the length of a string value."
        (key: Key) op(StrLen = 4) => string::len
        { access: Read, on: Shard, old: Short, growth: Never, cost: Constant, joins: true };
    Incr "incr" "1.0.0" String Fast []
        "Increments the integer value of a key by one. Uses 0 as initial value."
        (key: Key) parse(string::incr) like(IncrBy);
    Decr "decr" "1.0.0" String Fast []
        "Decrements the integer value of a key by one. Uses 0 as initial value."
        (key: Key) parse(string::decr) like(IncrBy);
    IncrBy "incrby" "1.0.0" String Fast []
        "Increments the integer value of a key by a number. Uses 0 as initial value."
        (key: Key, increment: Integer) op(IncrBy = 7) => string::incr_by
        { access: Write, on: Shard, old: Short, growth: Replaces, cost: Constant, joins: true };
    DecrBy "decrby" "1.0.0" String Fast []
        "Decrements the integer value of a key by a number. Uses 0 as initial value."
        (key: Key, decrement: Integer) parse(string::decr_by) like(IncrBy);
    IncrByFloat "incrbyfloat" "2.6.0" String Fast []
        "Adds a decimal number to the value of a key. Uses 0 as initial value."
        (key: Key, increment: Bytes) parse(string::incr_by_float)
        op(IncrByFloat = 26, (key: Key, increment: Bytes, flags: Flags)) => string::incr_by_float
        { access: Write, on: Shard, old: Short, growth: Replaces, cost: Constant, joins: true };
    MGet "mget" "1.0.0" String Fast []
        "Atomically returns the string values of one or more keys."
        (key: Keys) tips["request_policy:multi_shard"] op(MGet = 8) => string::mget
        { access: Read, on: Shard, old: Returned, growth: Never, cost: Constant, joins: true };
    MSet "mset" "1.0.1" String Slow []
        "Atomically creates or modifies the string values of one or more keys."
        (value: Pairs) tips["request_policy:multi_shard" "response_policy:all_succeeded"]
        op(MSet = 9) => string::mset
        { access: Write, on: Shard, old: Ignored, growth: Replaces, cost: Constant, joins: true };
    MSetNx "msetnx" "1.0.1" String Slow []
        "Atomically creates one or more keys only when none of them exists."
        (value: Pairs) op(MSetNx = 25) => string::mset_nx
        { access: Write, on: Shard, old: Metadata, growth: Replaces, cost: Constant, joins: true };
    GetRange "getrange" "2.4.0" String Slow []
        "Returns a part of the string stored at a key."
        (key: Key, start: Integer, end: Integer) op(GetRange = 10) => string::get_range
        { access: Read, on: Shard, old: Returned, growth: Never, cost: Constant, joins: true };
    SubStr "substr" "1.0.0" String Slow []
        "Returns a part of the string stored at a key; an old name for GETRANGE."
        (key: Key, start: Integer, end: Integer) like(GetRange);
    SetRange "setrange" "2.2.0" String Slow []
        "Overwrites a part of a string value. Creates the key if it does not exist."
        (key: Key, offset: Integer, value: Bytes) parse(string::set_range)
        op(SetRange = 11) => string::set_range
        { access: Write, on: Shard, old: Bytes, growth: AtOffset, cost: Constant, joins: false };
    GetDel "getdel" "6.2.0" String Fast []
        "Returns the string value of a key and deletes the key."
        (key: Key) op(GetDel = 12) => string::get_del
        { access: Write, on: Shard, old: Returned, growth: Never, cost: Constant, joins: false };
    GetEx "getex" "6.2.0" String Fast []
        "Returns the string value of a key after setting its expiration time."
        (key: Key) "key [EX s | PX ms | EXAT unix-s | PXAT unix-ms | PERSIST]"
        parse(string::get_ex)
        op(GetEx = 24, (key: Key, flags: Flags, expiry: Expiry)) => string::get_ex
        { access: Write, on: Shard, old: Returned, growth: Bookkeeping, cost: Constant,
          joins: false };
    GetSet "getset" "1.0.0" String Fast []
        "Sets the string value of a key and returns the previous one."
        (key: Key, value: Value) like(Set, set::GET);
    SetNx "setnx" "1.0.0" String Fast []
        "Sets the string value of a key only when the key does not exist."
        (key: Key, value: Value) like(Set, set::NX | set::COUNT);
    SetEx "setex" "2.0.0" String Slow []
        "Sets the string value and the time to live of a key."
        (key: Key, seconds: Integer, value: Value) parse(string::set_ex) like(Set);
    PSetEx "psetex" "2.6.0" String Slow []
        "Sets the string value and the time to live in milliseconds of a key."
        (key: Key, milliseconds: Integer, value: Value) parse(string::pset_ex) like(Set);
    Lcs "lcs" "7.0.0" String Slow []
        "Finds the longest common subsequence of two values."
        (key1: Key, key2: Key) "key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]"
        parse(string::lcs)
        op(Lcs = 59, (key1: Key, key2: Key, length: Integer, flags: Flags)) => lcs::lcs
        { access: Read, on: Coordinator, old: Bytes, growth: Never, cost: Quadratic, joins: false };

    // Bits.
    GetBit "getbit" "2.2.0" Bitmap Fast []
        "Returns one bit of a value."
        (key: Key, offset: Integer) parse(bitmap::get_bit) like(BitFieldRead, SINGLE);
    SetBit "setbit" "2.2.0" Bitmap Slow []
        "Sets or clears one bit of a value and returns the old bit. The value grows as needed."
        (key: Key, offset: Integer, value: Integer) parse(bitmap::set_bit) like(BitField, SINGLE);
    BitCount "bitcount" "2.6.0" Bitmap Slow []
        "Counts the set bits of a value."
        (key: Key) "key [start end [BYTE | BIT]]" parse(bitmap::count)
        op(BitCount = 52, (key: Key, start: Integer, end: Integer, flags: Flags)) => bitmap::count
        { access: Read, on: Shard, old: Bytes, growth: Never, cost: Linear, joins: false };
    BitPos "bitpos" "2.8.7" Bitmap Slow []
        "Finds the first set or clear bit of a value."
        (key: Key, bit: Integer) "key bit [start [end [BYTE | BIT]]]" parse(bitmap::position)
        op(BitPos = 53, (key: Key, start: Integer, end: Integer, flags: Flags)) => bitmap::position
        { access: Read, on: Shard, old: Bytes, growth: Never, cost: Linear, joins: false };
    BitField "bitfield" "3.2.0" Bitmap Slow []
        "Reads and changes integers of any width within a value."
        (key: Key)
        "key [GET type offset | SET type offset n | INCRBY type offset n | OVERFLOW mode ...]"
        parse(bitmap::fields)
        op(BitField = 50, (key: Key, fields: Fields, flags: Flags)) => bitmap::write_fields
        { access: Write, on: Shard, old: Bytes, growth: AtFields, cost: Constant, joins: false };
    BitFieldRo "bitfield_ro" "6.0.0" Bitmap Fast []
        "Reads integers of any width within a value."
        (key: Key) "key [GET type offset ...]" parse(bitmap::fields)
        op(BitFieldRead = 51, (key: Key, fields: Fields, flags: Flags)) => bitmap::read_fields
        { access: Read, on: Shard, old: Bytes, growth: Never, cost: Constant, joins: false };
    BitOp "bitop" "2.6.0" Bitmap Slow []
        "Combines values bit by bit and stores the result."
        (operation: Bytes, destination: Key, key: Keys)
        "AND | OR | XOR | NOT destination key [key ...]" parse(bitmap::combine)
        op(Bitwise = 58, (destination: Key, key: Keys, flags: Flags)) => bitmap::combine
        { access: Write, on: Coordinator, old: Bytes, growth: Replaces,
          cost: Linear, joins: false };

    // Hashes.
    HSet "hset" "2.0.0" Hash Fast []
        "Sets fields of a hash, and returns how many are new."
        (key: Key, field: Bytes, value: Bytes) "key field value [field value ...]" parse(hash::set)
        op(HSet = 64, (key: Key, flags: Flags, pairs: List)) => hash::set
        { access: Write, on: Shard, old: Rows, growth: Appends, cost: Constant, joins: true };
    HMSet "hmset" "2.0.0" Hash Fast []
        "Sets fields of a hash; an old form of HSET."
        (key: Key, field: Bytes, value: Bytes) "key field value [field value ...]" parse(hash::set)
        like(HSet, flags::hash::OK);
    HSetNx "hsetnx" "2.0.0" Hash Fast []
        "Sets a field of a hash only when the field does not exist."
        (key: Key, field: Bytes, value: Bytes) like(HSet, flags::hash::NX);
    HGet "hget" "2.0.0" Hash Fast []
        "Returns the value of a field."
        (key: Key, field: Bytes) op(HGet = 65) => hash::get
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    HMGet "hmget" "2.0.0" Hash Fast []
        "Returns the values of several fields."
        (key: Key, field: List) op(HMGet = 66) => hash::get_many
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    HGetAll "hgetall" "2.0.0" Hash Slow []
        "Returns all fields of a hash with their values."
        (key: Key) tips["nondeterministic_output_order"]
        op(HGetAll = 67, (key: Key, flags: Flags)) => hash::get_all
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    HKeys "hkeys" "2.0.0" Hash Slow []
        "Returns all fields of a hash."
        (key: Key) tips["nondeterministic_output_order"] like(HGetAll, flags::hash::FIELDS);
    HVals "hvals" "2.0.0" Hash Slow []
        "Returns all values of a hash."
        (key: Key) tips["nondeterministic_output_order"] like(HGetAll, flags::hash::VALUES);
    HDel "hdel" "2.0.0" Hash Fast []
        "Deletes fields of a hash, and the key with the last one."
        (key: Key, field: List) op(HDel = 68) => hash::del
        { access: Write, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    HLen "hlen" "2.0.0" Hash Fast []
        "Returns the number of fields of a hash."
        (key: Key) op(HLen = 69) => hash::len
        { access: Read, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    HExists "hexists" "2.0.0" Hash Fast []
        "Determines whether a hash has a field."
        (key: Key, field: Bytes) op(HExists = 70) => hash::exists
        { access: Read, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    HStrLen "hstrlen" "3.2.0" Hash Fast []
        "Returns the length of a field's value."
        (key: Key, field: Bytes) op(HStrLen = 71) => hash::value_len
        { access: Read, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    HIncrBy "hincrby" "2.0.0" Hash Fast []
        "Increments the integer value of a field by a number. Uses 0 as initial value."
        (key: Key, field: Bytes, increment: Integer)
        op(HIncrBy = 72, (key: Key, field: Bytes, increment: Integer, flags: Flags))
        => hash::incr_by
        { access: Write, on: Shard, old: Rows, growth: Appends, cost: Constant, joins: true };
    HIncrByFloat "hincrbyfloat" "2.6.0" Hash Fast []
        "Adds a decimal number to the value of a field. Uses 0 as initial value."
        (key: Key, field: Bytes, increment: Bytes) parse(hash::incr_by_float)
        op(HIncrByFloat = 73, (key: Key, field: Bytes, increment: Bytes, flags: Flags))
        => hash::incr_by_float
        { access: Write, on: Shard, old: Rows, growth: Appends, cost: Constant, joins: true };
    HRandField "hrandfield" "6.2.0" Hash Slow [FlatPairs]
        "Returns random fields of a hash."
        (key: Key) "key [count [WITHVALUES]]" tips["nondeterministic_output"] parse(hash::random)
        op(HRandField = 74, (key: Key, count: Integer, flags: Flags)) => hash::random
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    HScan "hscan" "2.8.0" Hash Slow []
        "Iterates over the fields of a hash."
        (key: Key, cursor: Integer) "key cursor [MATCH pattern] [COUNT count] [NOVALUES]"
        tips["nondeterministic_output"] parse(collection::scan)
        op(HScan = 75, (key: Key, cursor: Integer, count: Integer, pattern: Bytes, flags: Flags))
        => hash::scan
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };

    // Lists.
    LPush "lpush" "1.0.0" List Fast []
        "Adds elements at the head of a list, and returns its length."
        (key: Key, element: List)
        op(LPush = 80, (key: Key, element: List, flags: Flags)) => list::push
        { access: Write, on: Shard, old: Rows, growth: Appends, cost: Constant, joins: true };
    RPush "rpush" "1.0.0" List Fast []
        "Adds elements at the tail of a list, and returns its length."
        (key: Key, element: List) like(LPush, flags::list::TO_TAIL);
    LPushX "lpushx" "2.2.0" List Fast []
        "Adds elements at the head of a list only when the list exists."
        (key: Key, element: List) like(LPush, flags::list::IF_EXISTS);
    RPushX "rpushx" "2.2.0" List Fast []
        "Adds elements at the tail of a list only when the list exists."
        (key: Key, element: List) like(LPush, flags::list::TO_TAIL | flags::list::IF_EXISTS);
    LPop "lpop" "1.0.0" List Fast [NullListIfOptions Pop]
        "Removes and returns the first elements of a list."
        (key: Key) "key [count]" parse(list::pop)
        op(LPop = 81, (key: Key, count: Integer, flags: Flags)) => list::pop
        { access: Write, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    RPop "rpop" "1.0.0" List Fast [NullListIfOptions Pop]
        "Removes and returns the last elements of a list."
        (key: Key) "key [count]" parse(list::pop) like(LPop, flags::list::FROM_TAIL);
    LMPop "lmpop" "7.0.0" List Slow [MovableKeys NullList Pop]
        "Removes and returns elements at one end of the first list that exists."
        (numkeys: Integer, key: Bytes, end: Bytes)
        "numkeys key [key ...] LEFT | RIGHT [COUNT count]" parse(list::pop_first)
        op(LMPop = 82, (count: Integer, key: Keys, flags: Flags)) => list::pop_first
        { access: Write, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    LMove "lmove" "6.2.0" List Slow []
        "Moves an element from one end of a list to one end of another, and returns it."
        (source: Key, destination: Key, wherefrom: Bytes, whereto: Bytes) parse(list::move_element)
        op(LMove = 83, (source: Key, destination: Key, flags: Flags)) => list::move_element
        { access: Write, on: Shard, old: Elements, growth: Appends, cost: Constant, joins: false };
    RPopLPush "rpoplpush" "1.2.0" List Slow []
        "Moves the last element of a list to the head of another, and returns it."
        (source: Key, destination: Key) like(LMove, flags::list::FROM_TAIL);
    BLPop "blpop" "2.0.0" List Slow [Blocking TimeoutLast NullList]
        "Removes and returns the head of the first list that exists. Blocks until there is one."
        (key: Keys) "key [key ...] timeout" parse(blocking::pop)
        op(BLPop = 92, (key: Keys, flags: Flags)) => list::pop_one
        { access: Write, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false }
        // See `holds` and `hash_holds`. Elements only move, so a full node takes them all.
        op(Return = 186, (key: Key, numbers: Bytes, flags: Flags)) => holds::return_to
        { access: Write, on: Shard, old: Rows, growth: Never, cost: Constant, joins: false }
        op(PopAndHold = 93, (id: Bytes, acknowledged: Bytes, key: Keys, flags: Flags))
        => hash_holds::pop
        { access: Write, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false }
        op(RenewHolds = 94, (key: Key, id: List, flags: Flags)) => hash_holds::renew
        { access: Write, on: Shard, old: Rows, growth: Never, cost: Constant, joins: false }
        op(Requeue = 95, (key: Key, queue: Key, id: Bytes, counter: Bytes, flags: Flags))
        => hash_holds::requeue
        { access: Write, on: Shard, old: Rows, growth: Never, cost: Constant, joins: false }
        op(ForgetFailures = 96, (key: Key, queue: Key, field: List))
        => hash_holds::forget_failures
        { access: Write, on: Shard, old: Rows, growth: Never, cost: Constant, joins: false };
    BRPop "brpop" "2.0.0" List Slow [Blocking TimeoutLast NullList]
        "Removes and returns the tail of the first list that exists. Blocks until there is one."
        (key: Keys) "key [key ...] timeout" parse(blocking::pop)
        like(BLPop, flags::list::FROM_TAIL);
    BLMPop "blmpop" "7.0.0" List Slow [Blocking MovableKeys NullList]
        "Pops elements from the first list that exists. Blocks until there is one."
        (timeout: Bytes, numkeys: Integer, key: Bytes, end: Bytes)
        "timeout numkeys key [key ...] LEFT | RIGHT [COUNT count]" parse(blocking::pop_first)
        like(LMPop);
    BLMove "blmove" "6.2.0" List Slow [Blocking]
        "Moves an element from one list to another, and returns it. Blocks until there is one."
        (source: Key, destination: Key, wherefrom: Bytes, whereto: Bytes, timeout: Bytes)
        parse(blocking::move_element) like(LMove);
    BRPopLPush "brpoplpush" "2.2.0" List Slow [Blocking]
        "Moves the last element of a list to the head of another. Blocks until there is one."
        (source: Key, destination: Key, timeout: Bytes) parse(blocking::pop)
        like(LMove, flags::list::FROM_TAIL);
    LLen "llen" "1.0.0" List Fast []
        "Returns the length of a list."
        (key: Key) op(LLen = 84) => list::len
        { access: Read, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    LIndex "lindex" "1.0.0" List Slow []
        "Returns the element at an index of a list."
        (key: Key, index: Bytes) op(LIndex = 85) => list::get
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    LSet "lset" "1.0.0" List Slow []
        "Replaces the element at an index of a list."
        (key: Key, index: Bytes, element: Bytes) op(LSet = 86) => list::set
        { access: Write, on: Shard, old: Rows, growth: Appends, cost: Constant, joins: true };
    LRange "lrange" "1.0.0" List Slow []
        "Returns the elements in a range of indexes."
        (key: Key, start: Integer, stop: Integer) op(LRange = 87) => list::range
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    LTrim "ltrim" "1.0.0" List Slow []
        "Removes the elements outside a range of indexes."
        (key: Key, start: Integer, stop: Integer)
        op(LTrim = 88, (key: Key, start: Integer, stop: Integer, flags: Flags)) => list::trim
        { access: Write, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    LRem "lrem" "1.0.0" List Slow []
        "Removes the first, the last or all occurrences of an element."
        (key: Key, count: Integer, element: Bytes) op(LRem = 89) => list::remove
        { access: Write, on: Shard, old: Rows, growth: Never, cost: Constant, joins: false };
    LInsert "linsert" "2.2.0" List Slow []
        "Inserts an element before or after the first occurrence of another."
        (key: Key, side: Bytes, pivot: Bytes, element: Bytes) parse(list::insert)
        op(LInsert = 90, (key: Key, pivot: Bytes, element: Bytes, flags: Flags)) => list::insert
        { access: Write, on: Shard, old: Rows, growth: Appends, cost: Constant, joins: false };
    LPos "lpos" "6.0.6" List Slow []
        "Returns the indexes at which a list has an element."
        (key: Key, element: Bytes) "key element [RANK rank] [COUNT num-matches] [MAXLEN len]"
        parse(list::position)
        op(LPos = 91, (
            key: Key, element: Bytes, rank: Integer, count: Integer, max_len: Integer, flags: Flags
        )) => list::position
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };

    // Sets.
    SAdd "sadd" "1.0.0" Set Fast []
        "Adds members to a set, and returns how many are new."
        (key: Key, member: List) op(SAdd = 100) => set::add
        { access: Write, on: Shard, old: Rows, growth: Appends, cost: Constant, joins: true };
    SRem "srem" "1.0.0" Set Fast []
        "Removes members of a set, and the key with the last one."
        (key: Key, member: List) op(SRem = 101) => set::remove
        { access: Write, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    SMove "smove" "1.0.0" Set Fast []
        "Moves a member from one set to another."
        (source: Key, destination: Key, member: Bytes) op(SMove = 102) => set::move_member
        { access: Write, on: Shard, old: Rows, growth: Bookkeeping, cost: Constant, joins: false };
    SPop "spop" "1.0.0" Set Fast [Pop]
        "Removes and returns random members of a set."
        (key: Key) "key [count]" tips["nondeterministic_output"] parse(set::pop)
        op(SPop = 103, (key: Key, count: Integer, flags: Flags)) => set::pop
        { access: Write, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    SRandMember "srandmember" "1.0.0" Set Slow []
        "Returns random members of a set."
        (key: Key) "key [count]" tips["nondeterministic_output"] parse(set::random)
        op(SRandMember = 104, (key: Key, count: Integer, flags: Flags)) => set::random
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    SCard "scard" "1.0.0" Set Fast []
        "Returns the number of members of a set."
        (key: Key) op(SCard = 105) => set::len
        { access: Read, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    SIsMember "sismember" "1.0.0" Set Fast []
        "Determines whether a set has a member."
        (key: Key, member: Bytes) op(SIsMember = 106) => set::contains
        { access: Read, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    SMIsMember "smismember" "6.2.0" Set Fast []
        "Determines for each of several members whether a set has it."
        (key: Key, member: List) op(SMIsMember = 107) => set::contains_many
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    SMembers "smembers" "1.0.0" Set Slow []
        "Returns all members of a set."
        (key: Key) tips["nondeterministic_output_order"]
        op(SMembers = 108, (key: Key, flags: Flags)) => set::members
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    SScan "sscan" "2.8.0" Set Slow []
        "Iterates over the members of a set."
        (key: Key, cursor: Integer) "key cursor [MATCH pattern] [COUNT count]"
        tips["nondeterministic_output"] parse(collection::scan)
        op(SScan = 109, (key: Key, cursor: Integer, count: Integer, pattern: Bytes, flags: Flags))
        => set::scan
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    SInter "sinter" "1.0.0" Set Slow []
        "Returns the members that all sets have."
        (key: Keys) tips["nondeterministic_output_order"]
        op(SCombine = 110, (key: Keys, flags: Flags)) => set_algebra::combine
        { access: Read, on: Coordinator, old: Elements, growth: Never, cost: Heavy, joins: false };
    SUnion "sunion" "1.0.0" Set Slow []
        "Returns the members that any of the sets has."
        (key: Keys) tips["nondeterministic_output_order"] like(SCombine, flags::algebra::UNION);
    SDiff "sdiff" "1.0.0" Set Slow []
        "Returns the members that only the first set has."
        (key: Keys) tips["nondeterministic_output_order"]
        like(SCombine, flags::algebra::DIFFERENCE);
    SInterStore "sinterstore" "1.0.0" Set Slow []
        "Stores the members that all sets have."
        (destination: Key, key: Keys)
        op(SStore = 111, (destination: Key, key: Keys, flags: Flags)) => set_algebra::store
        { access: Write, on: Coordinator, old: Rows, growth: Replaces, cost: Heavy, joins: false };
    SUnionStore "sunionstore" "1.0.0" Set Slow []
        "Stores the members that any of the sets has."
        (destination: Key, key: Keys) like(SStore, flags::algebra::UNION);
    SDiffStore "sdiffstore" "1.0.0" Set Slow []
        "Stores the members that only the first set has."
        (destination: Key, key: Keys) like(SStore, flags::algebra::DIFFERENCE);
    SInterCard "sintercard" "7.0.0" Set Slow [MovableKeys]
        "Counts the members that all sets have."
        (numkeys: Integer, key: Bytes) "numkeys key [key ...] [LIMIT limit]"
        parse(set::count_common)
        op(SInterCard = 112, (limit: Integer, key: Keys)) => set_algebra::count_common
        { access: Read, on: Coordinator, old: Rows, growth: Never, cost: Heavy, joins: false };

    // Sorted sets.
    ZAdd "zadd" "1.2.0" SortedSet Fast []
        "Adds members to a sorted set, or changes their scores."
        (key: Key, score: Bytes, member: Bytes)
        "key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]" parse(sorted_set::add)
        op(ZAdd = 120, (key: Key, flags: Flags, pairs: List)) => sorted_set::add
        { access: Write, on: Shard, old: Rows, growth: Appends, cost: Constant, joins: true };
    ZIncrBy "zincrby" "1.2.0" SortedSet Fast []
        "Adds a number to the score of a member. Uses 0 as initial score."
        (key: Key, increment: Bytes, member: Bytes) parse(sorted_set::add)
        like(ZAdd, flags::zadd::INCR);
    ZRem "zrem" "1.2.0" SortedSet Fast []
        "Removes members of a sorted set, and the key with the last one."
        (key: Key, member: List) op(ZRem = 121) => sorted_set::remove
        { access: Write, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    ZCard "zcard" "1.2.0" SortedSet Fast []
        "Returns the number of members of a sorted set."
        (key: Key) op(ZCard = 122) => sorted_set::len
        { access: Read, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    ZScore "zscore" "1.2.0" SortedSet Fast []
        "Returns the score of a member."
        (key: Key, member: Bytes) op(ZScore = 123) => sorted_set::score
        { access: Read, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    ZMScore "zmscore" "6.2.0" SortedSet Fast []
        "Returns the scores of several members."
        (key: Key, member: List) op(ZMScore = 124) => sorted_set::scores
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    ZRank "zrank" "2.0.0" SortedSet Fast [NullListIfOptions]
        "Returns the rank of a member, counted from the lowest score."
        (key: Key, member: Bytes) "key member [WITHSCORE]" parse(sorted_set::rank)
        op(ZRank = 125, (key: Key, member: Bytes, flags: Flags)) => sorted_set::rank
        { access: Read, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    ZRevRank "zrevrank" "2.0.0" SortedSet Fast [NullListIfOptions]
        "Returns the rank of a member, counted from the highest score."
        (key: Key, member: Bytes) "key member [WITHSCORE]" parse(sorted_set::rank)
        like(ZRank, flags::zset::REV);
    ZCount "zcount" "2.0.0" SortedSet Fast []
        "Counts the members in a range of scores."
        (key: Key, min: Bytes, max: Bytes) parse(sorted_set::span)
        op(ZCount = 126, (key: Key, span: Bytes)) => sorted_set::count
        { access: Read, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    ZLexCount "zlexcount" "2.8.9" SortedSet Fast []
        "Counts the members in a lexicographical range."
        (key: Key, min: Bytes, max: Bytes) parse(sorted_set::span) like(ZCount);
    ZRange "zrange" "1.2.0" SortedSet Slow [FlatPairs]
        "Returns the members in a range of ranks, scores or names."
        (key: Key, start: Bytes, stop: Bytes)
        "key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]"
        parse(sorted_set::range)
        op(ZRange = 127, (key: Key, span: Bytes, offset: Integer, count: Integer, flags: Flags))
        => sorted_set::range
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    ZRevRange "zrevrange" "1.2.0" SortedSet Slow [FlatPairs]
        "Returns the members in a range of ranks, from the highest score."
        (key: Key, start: Bytes, stop: Bytes) "key start stop [WITHSCORES]"
        parse(sorted_set::range) like(ZRange, flags::zset::REV);
    ZRangeByScore "zrangebyscore" "1.0.5" SortedSet Slow [FlatPairs]
        "Returns the members in a range of scores."
        (key: Key, min: Bytes, max: Bytes) "key min max [WITHSCORES] [LIMIT offset count]"
        parse(sorted_set::range) like(ZRange);
    ZRevRangeByScore "zrevrangebyscore" "2.2.0" SortedSet Slow [FlatPairs]
        "Returns the members in a range of scores, in reverse order."
        (key: Key, max: Bytes, min: Bytes) "key max min [WITHSCORES] [LIMIT offset count]"
        parse(sorted_set::range) like(ZRange, flags::zset::REV);
    ZRangeByLex "zrangebylex" "2.8.9" SortedSet Slow []
        "Returns the members in a lexicographical range."
        (key: Key, min: Bytes, max: Bytes) "key min max [LIMIT offset count]"
        parse(sorted_set::range) like(ZRange);
    ZRevRangeByLex "zrevrangebylex" "2.8.9" SortedSet Slow []
        "Returns the members in a lexicographical range, in reverse order."
        (key: Key, max: Bytes, min: Bytes) "key max min [LIMIT offset count]"
        parse(sorted_set::range) like(ZRange, flags::zset::REV);
    ZRangeStore "zrangestore" "6.2.0" SortedSet Slow []
        "Stores a range of a sorted set in a key."
        (dst: Key, src: Key, min: Bytes, max: Bytes)
        "dst src min max [BYSCORE | BYLEX] [REV] [LIMIT offset count]" parse(sorted_set::range)
        op(ZRangeStore = 128,
           (dst: Key, src: Key, span: Bytes, offset: Integer, count: Integer, flags: Flags))
        => sorted_set::range_store
        { access: Write, on: Coordinator, old: Rows, growth: Appends, cost: Heavy, joins: false };
    ZRemRangeByRank "zremrangebyrank" "2.0.0" SortedSet Slow []
        "Removes the members in a range of ranks."
        (key: Key, start: Bytes, stop: Bytes) parse(sorted_set::span)
        op(ZRemRange = 129, (key: Key, span: Bytes)) => sorted_set::remove_span
        { access: Write, on: Shard, old: Rows, growth: Never, cost: Constant, joins: false };
    ZRemRangeByScore "zremrangebyscore" "1.2.0" SortedSet Slow []
        "Removes the members in a range of scores."
        (key: Key, min: Bytes, max: Bytes) parse(sorted_set::span) like(ZRemRange);
    ZRemRangeByLex "zremrangebylex" "2.8.9" SortedSet Slow []
        "Removes the members in a lexicographical range."
        (key: Key, min: Bytes, max: Bytes) parse(sorted_set::span) like(ZRemRange);
    ZPopMin "zpopmin" "5.0.0" SortedSet Fast [FlatPairs Pop]
        "Removes and returns the members with the lowest scores."
        (key: Key) "key [count]" parse(sorted_set::pop)
        op(ZPop = 130, (key: Key, count: Integer, flags: Flags)) => sorted_set::pop
        { access: Write, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    ZPopMax "zpopmax" "5.0.0" SortedSet Fast [FlatPairs Pop]
        "Removes and returns the members with the highest scores."
        (key: Key) "key [count]" parse(sorted_set::pop) like(ZPop, flags::zset::REV);
    ZMPop "zmpop" "7.0.0" SortedSet Slow [MovableKeys NullList Pop]
        "Pops members from the first of several sorted sets that has any."
        (numkeys: Integer, key: Bytes, end: Bytes) "numkeys key [key ...] MIN | MAX [COUNT count]"
        parse(sorted_set::pop_first)
        op(ZMPop = 131, (count: Integer, flags: Flags, key: Keys)) => sorted_set::pop_first
        { access: Write, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    BZPopMin "bzpopmin" "5.0.0" SortedSet Fast [Blocking TimeoutLast NullList]
        "Pops the lowest member of the first sorted set that exists. Blocks until there is one."
        (key: Keys) "key [key ...] timeout" parse(blocking::pop)
        op(BZPop = 137, (flags: Flags, key: Keys)) => sorted_set::pop_one
        { access: Write, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    BZPopMax "bzpopmax" "5.0.0" SortedSet Fast [Blocking TimeoutLast NullList]
        "Pops the highest member of the first sorted set that exists. Blocks until there is one."
        (key: Keys) "key [key ...] timeout" parse(blocking::pop) like(BZPop, flags::zset::REV);
    BZMPop "bzmpop" "7.0.0" SortedSet Slow [Blocking MovableKeys NullList]
        "Pops members from the first sorted set that exists. Blocks until there is one."
        (timeout: Bytes, numkeys: Integer, key: Bytes, end: Bytes)
        "timeout numkeys key [key ...] MIN | MAX [COUNT count]" parse(blocking::pop_first)
        like(ZMPop);
    ZRandMember "zrandmember" "6.2.0" SortedSet Slow [FlatPairs]
        "Returns random members of a sorted set."
        (key: Key) "key [count [WITHSCORES]]" tips["nondeterministic_output"]
        parse(sorted_set::random)
        op(ZRandMember = 132, (key: Key, count: Integer, flags: Flags)) => sorted_set::random
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    ZScan "zscan" "2.8.0" SortedSet Slow []
        "Iterates over the members of a sorted set."
        (key: Key, cursor: Integer) "key cursor [MATCH pattern] [COUNT count]"
        tips["nondeterministic_output"] parse(collection::scan)
        op(ZScan = 133, (key: Key, cursor: Integer, count: Integer, pattern: Bytes))
        => sorted_set::scan
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    ZUnion "zunion" "6.2.0" SortedSet Slow [MovableKeys FlatPairs]
        "Returns the union of sorted sets."
        (numkeys: Integer, key: Bytes)
        "numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]"
        parse(sorted_set::combine)
        op(ZCombine = 134, (flags: Flags, weights: Bytes, key: Keys)) => sorted_set::combine
        { access: Read, on: Coordinator, old: Elements, growth: Never, cost: Heavy, joins: false };
    ZInter "zinter" "6.2.0" SortedSet Slow [MovableKeys FlatPairs]
        "Returns the intersection of sorted sets."
        (numkeys: Integer, key: Bytes)
        "numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]"
        parse(sorted_set::combine) like(ZCombine, flags::zcombine::INTER);
    ZDiff "zdiff" "6.2.0" SortedSet Slow [MovableKeys FlatPairs]
        "Returns the members of a sorted set that are in none of the others."
        (numkeys: Integer, key: Bytes) "numkeys key [key ...] [WITHSCORES]"
        parse(sorted_set::combine) like(ZCombine, flags::zcombine::DIFF);
    ZUnionStore "zunionstore" "2.0.0" SortedSet Slow [MovableKeys]
        "Stores the union of sorted sets in a key."
        (destination: Key, numkeys: Integer, key: Bytes)
        "destination numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX]"
        parse(sorted_set::combine)
        op(ZCombineStore = 135, (flags: Flags, weights: Bytes, destination: Key, key: Keys))
        => sorted_set::combine_store
        { access: Write, on: Coordinator, old: Rows, growth: Appends, cost: Heavy, joins: false };
    ZInterStore "zinterstore" "2.0.0" SortedSet Slow [MovableKeys]
        "Stores the intersection of sorted sets in a key."
        (destination: Key, numkeys: Integer, key: Bytes)
        "destination numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX]"
        parse(sorted_set::combine) like(ZCombineStore, flags::zcombine::INTER);
    ZDiffStore "zdiffstore" "6.2.0" SortedSet Slow [MovableKeys]
        "Stores the difference of sorted sets in a key."
        (destination: Key, numkeys: Integer, key: Bytes) "destination numkeys key [key ...]"
        parse(sorted_set::combine) like(ZCombineStore, flags::zcombine::DIFF);
    ZInterCard "zintercard" "7.0.0" SortedSet Slow [MovableKeys]
        "Counts the members of the intersection of sorted sets."
        (numkeys: Integer, key: Bytes) "numkeys key [key ...] [LIMIT limit]"
        parse(sorted_set::count_common)
        op(ZInterCard = 136, (limit: Integer, key: Keys)) => sorted_set::count_common
        { access: Read, on: Coordinator, old: Rows, growth: Never, cost: Heavy, joins: false };

    // Places, in sorted sets.
    GeoAdd "geoadd" "3.2.0" Geo Slow []
        "Adds places to a sorted set, or moves them."
        (key: Key, longitude: Bytes, latitude: Bytes, member: Bytes)
        "key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]"
        parse(geo::add) like(ZAdd);
    GeoPos "geopos" "3.2.0" Geo Slow [NullList]
        "Returns the longitudes and latitudes of places."
        (key: Key, member: Rest) op(GeoPos = 150) => geo::positions
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    GeoHash "geohash" "3.2.0" Geo Slow []
        "Returns the standard geohashes of places."
        (key: Key, member: Rest) op(GeoHash = 151) => geo::hashes
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    GeoDist "geodist" "3.2.0" Geo Slow []
        "Returns the distance between two places."
        (key: Key, member1: Bytes, member2: Bytes) "key member1 member2 [M | KM | FT | MI]"
        parse(geo::distance)
        op(GeoDist = 152, (key: Key, from: Bytes, to: Bytes, unit: Bytes)) => geo::distance
        { access: Read, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    GeoSearch "geosearch" "6.2.0" Geo Slow []
        "Returns the places in a circle or a box."
        (key: Key, from: Bytes, center: Bytes, by: Bytes, size: Bytes, unit: Bytes)
        "key FROMMEMBER member | FROMLONLAT longitude latitude BYRADIUS radius unit | BYBOX width \
         height unit [ASC | DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]"
        parse(geo::search) op(GeoSearch = 153, (search: Bytes, key: Key)) => geo::search
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    GeoSearchStore "geosearchstore" "6.2.0" Geo Slow []
        "Stores the places in a circle or a box in a key."
        (dst: Key, src: Key, from: Bytes, center: Bytes, by: Bytes, size: Bytes, unit: Bytes)
        "destination source FROMMEMBER member | FROMLONLAT longitude latitude BYRADIUS radius unit \
         | BYBOX width height unit [ASC | DESC] [COUNT count [ANY]] [STOREDIST]"
        parse(geo::search)
        op(GeoSearchStore = 154, (search: Bytes, dst: Key, src: Key)) => geo::search_store
        { access: Write, on: Coordinator, old: Rows, growth: Appends, cost: Heavy, joins: false };
    GeoRadius "georadius" "3.2.0" Geo Slow [MovableKeys]
        "Returns or stores the places around a point; an old form of GEOSEARCH."
        (key: Key, longitude: Bytes, latitude: Bytes, radius: Bytes, unit: Bytes)
        "key longitude latitude radius unit [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] \
         [ASC | DESC] [STORE key | STOREDIST key]"
        parse(geo::radius) op(GeoRadius = 155, (search: Bytes, key: Keys)) => geo::radius
        { access: Write, on: Coordinator, old: Elements, growth: Appends,
          cost: Heavy, joins: false };
    GeoRadiusRo "georadius_ro" "3.2.10" Geo Slow []
        "Returns the places around a point; an old form of GEOSEARCH."
        (key: Key, longitude: Bytes, latitude: Bytes, radius: Bytes, unit: Bytes)
        "key longitude latitude radius unit [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] \
         [ASC | DESC]"
        parse(geo::radius) like(GeoSearch);
    GeoRadiusByMember "georadiusbymember" "3.2.0" Geo Slow [MovableKeys]
        "Returns or stores the places around a member; an old form of GEOSEARCH."
        (key: Key, member: Bytes, radius: Bytes, unit: Bytes)
        "key member radius unit [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC | DESC] \
         [STORE key | STOREDIST key]"
        parse(geo::radius) like(GeoRadius);
    GeoRadiusByMemberRo "georadiusbymember_ro" "3.2.10" Geo Slow []
        "Returns the places around a member; an old form of GEOSEARCH."
        (key: Key, member: Bytes, radius: Bytes, unit: Bytes)
        "key member radius unit [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC | DESC]"
        parse(geo::radius) like(GeoSearch);

    // Streams.
    XAdd "xadd" "5.0.0" Stream Fast []
        "Appends an entry to a stream, and returns its id."
        (key: Key, id: Bytes, field: Bytes, value: Bytes)
        "key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [MAXLEN | MINID [= | ~] threshold [LIMIT \
         count]] id field value ..."
        tips["nondeterministic_output"] parse(stream::add)
        op(XAdd = 160, (key: Key, flags: Flags, threshold: Bytes, limit: Integer, id: Bytes,
            pairs: List)) => stream::add
        { access: Write, on: Shard, old: Rows, growth: Appends, cost: Constant, joins: true };
    XTrim "xtrim" "5.0.0" Stream Slow []
        "Deletes the oldest entries of a stream."
        (key: Key, strategy: Bytes, threshold: Bytes)
        "key MAXLEN | MINID [= | ~] threshold [LIMIT count] [KEEPREF | DELREF | ACKED]"
        parse(stream::trim)
        op(XTrim = 161, (key: Key, flags: Flags, threshold: Bytes, limit: Integer)) => stream::trim
        { access: Write, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    XDel "xdel" "5.0.0" Stream Fast []
        "Deletes entries of a stream by their ids."
        (key: Key, id: List) op(XDel = 162) => stream::del
        { access: Write, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    XSetId "xsetid" "5.0.0" Stream Fast []
        "Sets the last id of a stream, and its counters."
        (key: Key, id: Bytes) "key id [ENTRIESADDED count] [MAXDELETEDID id]" parse(stream::set_id)
        op(XSetId = 163, (key: Key, id: Bytes, added: Integer, deleted: Bytes)) => stream::set_id
        { access: Write, on: Shard, old: Rows, growth: Appends, cost: Constant, joins: true };
    XLen "xlen" "5.0.0" Stream Fast []
        "Returns the number of entries of a stream."
        (key: Key) op(XLen = 164) => stream::len
        { access: Read, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    XRange "xrange" "5.0.0" Stream Slow [NullList]
        "Returns the entries of a stream between two ids."
        (key: Key, start: Bytes, end: Bytes) "key start end [COUNT count]" parse(stream::range)
        op(XRange = 165, (key: Key, flags: Flags, start: Bytes, end: Bytes, count: Integer))
        => stream::range
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    XRevRange "xrevrange" "5.0.0" Stream Slow [NullList]
        "Returns the entries of a stream between two ids, newest first."
        (key: Key, end: Bytes, start: Bytes) "key end start [COUNT count]" parse(stream::range)
        like(XRange, flags::stream::REVERSE);
    XRead "xread" "5.0.0" Stream Slow [Blocking MovableKeys StreamList]
        "Returns the entries of several streams after given ids."
        (streams: Bytes, key: Bytes, id: Bytes)
        "[COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]" parse(stream::read)
        op(XRead = 166, (flags: Flags, count: Integer, id: Pairs)) => stream::read
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    XReadGroup "xreadgroup" "5.0.0" Stream Slow [Blocking MovableKeys StreamList]
        "Delivers new or pending entries of several streams to a consumer of a group."
        (option: Bytes, group: Bytes, consumer: Bytes, streams: Bytes, key: Bytes, id: Bytes)
        "GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key ... id ..."
        parse(stream::read)
        op(XReadGroup = 167, (group: Bytes, consumer: Bytes, flags: Flags, count: Integer,
            id: Pairs)) => stream::read_group
        { access: Write, on: Shard, old: Elements, growth: Deliveries, cost: Constant,
          joins: false };
    XGroup "xgroup" "5.0.0" Stream Slow []
        "Manages the consumer groups of a stream."
        (subcommand: Bytes, key: OptionalKey)
        "CREATE | SETID | DESTROY | CREATECONSUMER | DELCONSUMER key group [argument ...] | HELP"
        parse(stream::group)
        op(XGroup = 168, (key: Key, flags: Flags, group: Bytes, subject: Bytes, read: Integer))
        => stream::group
        { access: Write, on: Shard, old: Rows, growth: Appends, cost: Constant, joins: false }
        subcommands {
            XGroupCreate "create" [] (key: Key, group: Bytes, id: Bytes)
                "key group id | $ [MKSTREAM] [ENTRIESREAD count]" => "Creates a consumer group.";
            XGroupSetId "setid" [] (key: Key, group: Bytes, id: Bytes)
                "key group id | $ [ENTRIESREAD count]"
                => "Sets the id after which a group continues.";
            XGroupDestroy "destroy" [] (key: Key, group: Bytes) => "Deletes a consumer group.";
            XGroupCreateConsumer "createconsumer" [] (key: Key, group: Bytes, consumer: Bytes)
                => "Adds a consumer to a group.";
            XGroupDelConsumer "delconsumer" [] (key: Key, group: Bytes, consumer: Bytes)
                => "Deletes a consumer with its pending entries.";
            XGroupHelp "help" [] () => "Describes the subcommands.";
        };
    XAck "xack" "5.0.0" Stream Fast []
        "Removes entries from the pending entries of a group."
        (key: Key, group: Bytes, id: List) op(XAck = 169) => stream::ack
        { access: Write, on: Shard, old: Rows, growth: Never, cost: Constant, joins: true };
    XPending "xpending" "5.0.0" Stream Slow [LastNullList]
        "Describes the entries that a group has received and not acknowledged."
        (key: Key, group: Bytes) "key group [[IDLE min-idle-time] start end count [consumer]]"
        tips["nondeterministic_output"] parse(stream::pending)
        op(XPending = 170, (key: Key, flags: Flags, group: Bytes, idle: Integer, start: Bytes,
            end: Bytes, count: Integer, consumer: Rest)) => stream::pending
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    XClaim "xclaim" "5.0.0" Stream Fast []
        "Hands pending entries to another consumer."
        (key: Key, group: Bytes, consumer: Bytes, idle: Bytes, id: List)
        "key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-time-milliseconds] \
         [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]"
        tips["nondeterministic_output"] parse(stream::claim) op(XClaim = 171) => stream::claim
        { access: Write, on: Shard, old: Elements, growth: Deliveries, cost: Constant,
          joins: false };
    XAutoClaim "xautoclaim" "6.2.0" Stream Fast []
        "Finds idle pending entries, and hands them to another consumer."
        (key: Key, group: Bytes, consumer: Bytes, idle: Integer, start: Bytes)
        "key group consumer min-idle-time start [COUNT count] [JUSTID]"
        tips["nondeterministic_output"] parse(stream::auto_claim)
        op(XAutoClaim = 172, (key: Key, flags: Flags, group: Bytes, consumer: Bytes, idle: Integer,
            start: Bytes, count: Integer)) => stream::auto_claim
        { access: Write, on: Shard, old: Elements, growth: Deliveries, cost: Constant,
          joins: false };
    XInfo "xinfo" "5.0.0" Stream Slow []
        "Describes a stream, its groups or their consumers."
        (subcommand: Bytes, key: OptionalKey)
        "STREAM key [FULL [COUNT count]] | GROUPS key | CONSUMERS key group | HELP"
        tips["nondeterministic_output"] parse(stream::info)
        op(XInfo = 173, (key: Key, subcommand: Bytes, rest: Rest)) => stream::info
        { access: Read, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false }
        subcommands {
            XInfoStream "stream" [] (key: Key) "key [FULL [COUNT count]]" => "Describes a stream.";
            XInfoGroups "groups" [] (key: Key) => "Describes the consumer groups of a stream.";
            XInfoConsumers "consumers" [] (key: Key, group: Bytes)
                => "Describes the consumers of a group.";
            XInfoHelp "help" [] () => "Describes the subcommands.";
        };

    // HyperLogLogs, in strings.
    PfAdd "pfadd" "2.8.9" HyperLogLog Fast []
        "Adds elements to a HyperLogLog, and tells whether its registers have changed."
        (key: Key, element: Rest)
        op(PfAdd = 190, (key: Key, flags: Flags, element: Rest)) => hyperloglog::add
        { access: Write, on: Shard, old: Bytes, growth: ToRegisters, cost: Constant, joins: false };
    PfCount "pfcount" "2.8.9" HyperLogLog Slow [MayReplicate]
        "Estimates the number of distinct elements in the union of HyperLogLogs."
        (key: Keys) op(PfCount = 191) => hyperloglog::count
        { access: Read, on: Shard, old: Bytes, growth: Never, cost: Linear, joins: false };
    PfMerge "pfmerge" "2.8.9" HyperLogLog Slow []
        "Adds the elements of the other HyperLogLogs to the first."
        (key: Keys) "destkey [sourcekey [sourcekey ...]]" op(PfMerge = 192) => hyperloglog::merge
        { access: Write, on: Coordinator, old: Bytes, growth: Replaces, cost: Heavy, joins: false };

    // Keys of any type.
    Del "del" "1.0.0" Generic Slow []
        "Deletes one or more keys."
        (key: Keys) tips["request_policy:multi_shard" "response_policy:agg_sum"]
        op(Del = 5) => generic::del
        { access: Write, on: Shard, old: Metadata, growth: Never, cost: Constant, joins: true };
    Unlink "unlink" "4.0.0" Generic Fast []
        "Deletes one or more keys, like DEL."
        (key: Keys) tips["request_policy:multi_shard" "response_policy:agg_sum"] like(Del);
    Exists "exists" "1.0.0" Generic Fast []
        "Determines how many of the given keys exist."
        (key: Keys) tips["request_policy:multi_shard" "response_policy:agg_sum"]
        op(Exists = 6) => generic::exists
        { access: Read, on: Shard, old: Metadata, growth: Never, cost: Constant, joins: true };
    Touch "touch" "3.2.1" Generic Fast []
        "Returns the number of existing keys out of those given."
        (key: Keys) tips["request_policy:multi_shard" "response_policy:agg_sum"] like(Exists);
    Type "type" "1.0.0" Generic Fast []
        "Determines the type of value stored at a key."
        (key: Key) op(Type = 16) => generic::type_name
        { access: Read, on: Shard, old: Metadata, growth: Never, cost: Constant, joins: true };
    Expire "expire" "1.0.0" Generic Fast []
        "Sets the time to live of a key in seconds."
        (key: Key, seconds: Integer) "key seconds [NX | XX | GT | LT]" parse(generic::expire)
        op(Expire = 13, (key: Key, flags: Flags, expiry: Expiry)) => generic::expire
        { access: Write, on: Shard, old: Metadata, growth: Bookkeeping, cost: Constant,
          joins: true };
    PExpire "pexpire" "2.6.0" Generic Fast []
        "Sets the time to live of a key in milliseconds."
        (key: Key, milliseconds: Integer) "key milliseconds [NX | XX | GT | LT]"
        parse(generic::pexpire) like(Expire);
    ExpireAt "expireat" "1.2.0" Generic Fast []
        "Sets the moment a key expires as Unix time in seconds."
        (key: Key, seconds: Integer) "key unix-time-seconds [NX | XX | GT | LT]"
        parse(generic::expire_at) like(Expire);
    PExpireAt "pexpireat" "2.6.0" Generic Fast []
        "Sets the moment a key expires as Unix time in milliseconds."
        (key: Key, milliseconds: Integer) "key unix-time-milliseconds [NX | XX | GT | LT]"
        parse(generic::pexpire_at) like(Expire);
    Ttl "ttl" "1.0.0" Generic Fast []
        "Returns the time to live of a key in seconds."
        (key: Key) tips["nondeterministic_output"]
        op(Ttl = 14, (key: Key, flags: Flags)) => generic::ttl
        { access: Read, on: Shard, old: Metadata, growth: Never, cost: Constant, joins: true };
    PTtl "pttl" "2.6.0" Generic Fast []
        "Returns the time to live of a key in milliseconds."
        (key: Key) tips["nondeterministic_output"] like(Ttl, ttl::MILLIS);
    ExpireTime "expiretime" "7.0.0" Generic Fast []
        "Returns the moment a key expires as Unix time in seconds."
        (key: Key) like(Ttl, ttl::ABSOLUTE);
    PExpireTime "pexpiretime" "7.0.0" Generic Fast []
        "Returns the moment a key expires as Unix time in milliseconds."
        (key: Key) like(Ttl, ttl::ABSOLUTE | ttl::MILLIS);
    Persist "persist" "2.2.0" Generic Fast []
        "Removes the time to live of a key."
        (key: Key) op(Persist = 15) => generic::persist
        { access: Write, on: Shard, old: Metadata, growth: Never, cost: Constant, joins: true };
    Rename "rename" "1.0.0" Generic Slow []
        "Moves a value and its time to live to another key, which it overwrites."
        (key: Key, newkey: Key)
        op(Rename = 56, (key: Key, newkey: Key, flags: Flags)) => generic::rename
        { access: Write, on: Coordinator, old: Rows, growth: Bookkeeping, cost: Constant,
          joins: false };
    RenameNx "renamenx" "1.0.0" Generic Fast []
        "Renames a key only when the new one does not exist."
        (key: Key, newkey: Key) like(Rename, IF_ABSENT);
    Copy "copy" "6.2.0" Generic Slow []
        "Copies a value and its time to live to another key."
        (source: Key, destination: Key) "source destination [DB index] [REPLACE]"
        parse(generic::copy)
        op(Copy = 57, (source: Key, destination: Key, flags: Flags)) => generic::copy
        { access: Write, on: Coordinator, old: Rows, growth: Replaces,
          cost: Linear, joins: false };
    Move "move" "1.0.0" Generic Fast []
        "Moves a key to another database, unless it exists there."
        (key: Key, db: Integer) parse(generic::move_key)
        op(Move = 41, (key: Key, target: Key)) => generic::move_key
        { access: Write, on: Coordinator, old: Rows, growth: Bookkeeping, cost: Constant,
          joins: false };
    Sort "sort" "1.0.0" Generic Slow [MovableKeys AclDangerous AclCollections]
        "Returns or stores the elements of a list, set or sorted set in order."
        (key: Key)
        "key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA] \
         [STORE destination]"
        parse(sort::sort)
        op(Sort = 195, (offset: Integer, count: Integer, columns: Bytes, key: Keys, flags: Flags))
        => sort::write
        { access: Write, on: Coordinator, old: Elements, growth: Replaces,
          cost: Heavy, joins: false };
    SortRo "sort_ro" "7.0.0" Generic Slow [AclDangerous AclCollections]
        "Returns the elements of a list, set or sorted set in order."
        (key: Key) "key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA]"
        parse(sort::sort)
        op(SortRo = 196, (offset: Integer, count: Integer, columns: Bytes, key: Key, flags: Flags))
        => sort::read
        { access: Read, on: Coordinator, old: Elements, growth: Never, cost: Heavy, joins: false };
    Dump "dump" "2.6.0" Generic Slow []
        "Returns a value in the format that RESTORE takes, here or in Redis."
        (key: Key) tips["nondeterministic_output"]
        op(Dump = 54, (key: Key, flags: Flags)) => generic::dump
        { access: Read, on: Shard, old: Returned, growth: Never, cost: Linear, joins: false };
    Restore "restore" "2.6.0" Generic Slow [AclDangerous]
        "Creates a key from what DUMP returned, here or in Redis."
        (key: Key, ttl: Integer, payload: Dump)
        "key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]"
        parse(restore::restore)
        op(Restore = 197, (key: Key, flags: Flags, expiry: Expiry, element: Rest))
        => restore::restore
        { access: Write, on: Shard, old: Metadata, growth: Replaces, cost: Constant, joins: false }
        op(RestoreLarge = 200, (key: Key, flags: Flags, expiry: Expiry, payload: Bytes))
        => restore::restore_large
        { access: Write, on: Coordinator, old: Metadata, growth: Replaces,
          cost: Heavy, joins: false };
    KvAppend "kv.append" "0.1.0" Generic Slow [NoScript]
        "Adds a further piece to a collection that RESTORE has begun."
        (key: Key, position: Integer, payload: Dump) parse(restore::append)
        op(AppendPiece = 198, (key: Key, flags: Flags, position: Integer, element: Rest))
        => restore::append
        { access: Write, on: Shard, old: Rows, growth: Appends, cost: Constant, joins: false };
    Object "object" "2.2.3" Generic Slow []
        "Describes the value of a key."
        (subcommand: Bytes, key: OptionalKey) "ENCODING key | REFCOUNT key | HELP"
        tips["nondeterministic_output"] parse(generic::object)
        op(Describe = 55, (key: Key, flags: Flags)) => generic::describe
        { access: Read, on: Shard, old: Rows, growth: Never, cost: Constant, joins: false }
        subcommands {
            ObjectEncoding "encoding" [] (key: Key)
                => "Returns the encoding that Redis would choose for a value.";
            ObjectRefCount "refcount" [] (key: Key) => "Returns 1: keys never share a value.";
            ObjectIdleTime "idletime" [] (key: Key)
                => "Returns an error: accesses are not tracked.";
            ObjectFreq "freq" [] (key: Key) => "Returns an error: accesses are not tracked.";
            ObjectHelp "help" [] () => "Describes the subcommands.";
        };
    Memory "memory" "4.0.0" Server Slow []
        "Returns the bytes that a key and its value take."
        (subcommand: Bytes, key: OptionalKey) "USAGE key [SAMPLES count] | HELP"
        parse(generic::memory) like(Describe)
        subcommands {
            MemoryUsage "usage" [] (key: Key) "key [SAMPLES count]"
                => "Returns the bytes that a key and its value take.";
            MemoryHelp "help" [] () => "Describes the subcommands.";
        };

    // Scripts. The argument `numkeys` says how many keys follow it.
    Eval "eval" "2.6.0" Scripting Slow [NoScript Stale SkipMonitor MovableKeys]
        "Executes a Lua script as one transaction on the given keys."
        (script: Bytes, numkeys: Integer) "script numkeys [key ...] [arg ...]" scope(Script)
        { reach: Keys, in_multi: Committed, paused_by: Write };
    EvalSha "evalsha" "2.6.0" Scripting Slow [NoScript Stale SkipMonitor MovableKeys]
        "Executes a Lua script that the cluster has cached."
        (sha1: Bytes, numkeys: Integer) "sha1 numkeys [key ...] [arg ...]" scope(Script)
        { reach: Keys, in_multi: Committed, paused_by: Write };
    EvalRo "eval_ro" "7.0.0" Scripting Slow [ReadOnly NoScript Stale SkipMonitor MovableKeys]
        "Executes a Lua script that only reads."
        (script: Bytes, numkeys: Integer) "script numkeys [key ...] [arg ...]" scope(Script)
        { reach: Keys, in_multi: Committed, paused_by: All };
    EvalShaRo "evalsha_ro" "7.0.0" Scripting Slow
        [ReadOnly NoScript Stale SkipMonitor MovableKeys]
        "Executes a cached Lua script that only reads."
        (sha1: Bytes, numkeys: Integer) "sha1 numkeys [key ...] [arg ...]" scope(Script)
        { reach: Keys, in_multi: Committed, paused_by: All };
    Script "script" "2.6.0" Scripting Slow [NoScript]
        "Manages cached and running scripts."
        (subcommand: Bytes) "LOAD script | EXISTS sha1 ... | FLUSH [ASYNC | SYNC] | KILL"
        tips["request_policy:all_nodes"] scope(Script)
        { reach: Node, in_multi: AfterCommit, paused_by: All }
        subcommands {
            ScriptLoad "load" [] (script: Bytes)
                { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Compiles a script and caches it on all nodes.";
            ScriptExists "exists" [] (sha1: Bytes) "sha1 [sha1 ...]"
                { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Tells which scripts are cached.";
            ScriptFlush "flush" [] () "[ASYNC | SYNC]"
                { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Empties the script caches of all nodes.";
            ScriptKill "kill" [] () { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Stops the scripts that run on this node.";
            ScriptDebug "debug" [] () "[YES | SYNC | NO]"
                { reach: Node, in_multi: Unsupported, paused_by: All }
                => "Not supported; always an error.";
            ScriptHelp "help" [] () { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Describes the subcommands.";
        };
    Function "function" "7.0.0" Scripting Slow [NoScript NeedsSettings]
        "Manages the libraries of functions, which all nodes share."
        (subcommand: Bytes) "subcommand [arguments ...]"
        scope(Node) { reach: Node, in_multi: AfterCommit, paused_by: All }
        subcommands {
            FunctionList "list" [] () "[LIBRARYNAME pattern] [WITHCODE]"
                { reach: Node, in_multi: Report, paused_by: All }
                => "Describes the libraries and their functions.";
            FunctionFlush "flush" [Write] () "[ASYNC | SYNC]"
                { reach: Node, in_multi: AfterCommit, paused_by: Write }
                => "Removes all libraries from all nodes.";
            FunctionHelp "help" [] ()
                { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Describes the subcommands.";
            FunctionLoad "load" [Write] (source: Bytes) "[REPLACE] source"
                { reach: Node, in_multi: WaitsForCores, paused_by: Write }
                => "Stores a library on all nodes.";
            FunctionDelete "delete" [Write] (library: Bytes)
                { reach: Node, in_multi: WaitsForCores, paused_by: Write }
                => "Removes a library from all nodes.";
            FunctionDump "dump" [] ()
                { reach: Node, in_multi: Report, paused_by: All }
                => "Returns all libraries as a payload.";
            FunctionRestore "restore" [Write] (payload: Bytes)
                "payload [FLUSH | APPEND | REPLACE]"
                { reach: Node, in_multi: WaitsForCores, paused_by: Write }
                => "Stores the libraries of a payload on all nodes.";
            FunctionKill "kill" [AllowBusy] ()
                { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Stops the functions that run on this node.";
            FunctionStats "stats" [AllowBusy] ()
                { reach: Node, in_multi: AfterCommit, paused_by: All }
                => "Returns a running function, and counts the libraries.";
        };

    // Sessions.
    KvSession "kv.session" "0.1.0" Delivery Slow [NoScript]
        "Returns a new client id for KV.ONCE."
        () tips["nondeterministic_output"] scope(Keyspace) parse(keyspace::session)
        op(NewClient = 33, (key: Key, increment: Integer)) => string::incr_by
        { access: Write, on: Shard, old: Short, growth: Never, cost: Constant, joins: false };
    KvOnce "kv.once" "0.1.0" Delivery Slow [Write NoScript]
        "Executes a write once, and answers its retries with the saved reply."
        (key: Key, client: Integer, number: Integer, acknowledged: Integer, command: Bytes)
        "key client number acknowledged command [argument ...]" scope(Data);

    KvOrder "kv.order" "0.1.0" Connection Fast [NoScript Loading Stale]
        "Sets or returns which commands of the connection take effect in the order sent."
        () "[CONNECTION | BUCKET]" scope(Node)
        { reach: Pipeline, in_multi: Refused, paused_by: All };
    Monitor "monitor" "1.0.0" Server Slow
        [Admin NoScript Loading Stale NeedsSettings]
        "Streams the commands that clients send to any node."
        () scope(Node) { reach: Node, in_multi: Refused, paused_by: All };
    KvHotKeys "kv.hotkeys" "0.1.0" Cluster Slow [ReadOnly NoScript SkipSlowLog]
        "Returns the keys that the clients of all nodes have used most lately."
        () "[COUNT count]" scope(Node)
        { reach: AllCores, in_multi: WaitsForCores, paused_by: All };
    KvQueues "kv.queues" "0.1.0" Cluster Slow [ReadOnly NoScript SkipSlowLog]
        "Returns the keys on which the clients of all nodes have sent blocking commands lately."
        () "[COUNT count]" scope(Node)
        { reach: AllCores, in_multi: WaitsForCores, paused_by: All };
    Save "save" "1.0.0" Server Slow [Admin NoScript]
        "Returns OK: every acknowledged write is on disk. It writes no dump file."
        () scope(Node) { reach: Node, in_multi: AfterCommit, paused_by: All };
    BgSave "bgsave" "1.0.0" Server Slow [Admin NoScript]
        "Like SAVE, it is complete at once and writes no dump file."
        () "[SCHEDULE]" scope(Node) { reach: Node, in_multi: AfterCommit, paused_by: All };
    LastSave "lastsave" "1.0.0" Server Fast [Loading Stale AclAdmin]
        "Returns the current Unix time: every acknowledged write is on disk."
        () scope(Node) { reach: Node, in_multi: AfterCommit, paused_by: All };
    WaitAof "waitaof" "7.2.0" Delivery Slow [NoScript Blocking AclConnection]
        "Like WAIT, whose replicas have the writes on disk. Returns 1 and their number."
        (numlocal: Integer, numreplicas: Integer, timeout: Integer)
        tips["request_policy:all_shards" "response_policy:agg_min"] scope(Node)
        { reach: Node, in_multi: AfterCommit, paused_by: All };
    KvRename "kv.rename" "0.1.0" Generic Slow [NoScript]
        "Renames a collection of any size within its slot, and sets its expiry."
        (key: Key, newkey: Key) "key newkey [NX] [PXAT unix-time-milliseconds]"
        parse(restore::rename)
        op(RenameInSlot = 199, (key: Key, newkey: Key, flags: Flags, expiry: Expiry))
        => restore::rename
        { access: Write, on: Shard, old: Rows, growth: Bookkeeping, cost: Constant, joins: false };

    // Expiry of hash fields.
    HExpire "hexpire" "7.4.0" Hash Fast []
        "Sets the time to live in seconds of fields."
        (key: Key, time: Integer, keyword: Bytes, numfields: Integer, field: Bytes)
        "key seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]"
        parse(hash_expiry::expire)
        op(HExpire = 140, (key: Key, flags: Flags, time: Integer, field: List))
        => hash_expiry::expire
        { access: Write, on: Shard, old: Rows, growth: Bookkeeping, cost: Constant, joins: false }
        // A leader's own entry, see `group::sweeps::field_expiry`.
        op(ExpireFields = 141, (flags: Flags, time: Integer, count: Integer, key: Keys))
        => hash_expiry::sweep
        { access: Write, on: Shard, old: Rows, growth: Never, cost: Constant, joins: false };
    HPExpire "hpexpire" "7.4.0" Hash Fast []
        "Sets the time to live in milliseconds of fields."
        (key: Key, time: Integer, keyword: Bytes, numfields: Integer, field: Bytes)
        "key milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]"
        parse(hash_expiry::pexpire) like(HExpire);
    HExpireAt "hexpireat" "7.4.0" Hash Fast []
        "Sets the expiration time in Unix seconds of fields."
        (key: Key, time: Integer, keyword: Bytes, numfields: Integer, field: Bytes)
        "key unix-time-seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]"
        parse(hash_expiry::expire_at) like(HExpire);
    HPExpireAt "hpexpireat" "7.4.0" Hash Fast []
        "Sets the expiration time in Unix milliseconds of fields."
        (key: Key, time: Integer, keyword: Bytes, numfields: Integer, field: Bytes)
        "key unix-time-milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]"
        parse(hash_expiry::pexpire_at) like(HExpire);
    HPersist "hpersist" "7.4.0" Hash Fast []
        "Removes the expiration time of fields."
        (key: Key, keyword: Bytes, numfields: Integer, field: Bytes)
        "key FIELDS numfields field [field ...]" parse(hash_expiry::fields)
        op(HPersist = 142, (key: Key, field: List)) => hash_expiry::persist
        { access: Write, on: Shard, old: Rows, growth: Never, cost: Constant, joins: false };
    HTtl "httl" "7.4.0" Hash Fast []
        "Returns the time to live in seconds of fields."
        (key: Key, keyword: Bytes, numfields: Integer, field: Bytes)
        "key FIELDS numfields field [field ...]" tips["nondeterministic_output"]
        parse(hash_expiry::fields)
        op(HTtl = 143, (key: Key, flags: Flags, field: List)) => hash_expiry::ttl
        { access: Read, on: Shard, old: Rows, growth: Never, cost: Constant, joins: false };
    HPTtl "hpttl" "7.4.0" Hash Fast []
        "Returns the time to live in milliseconds of fields."
        (key: Key, keyword: Bytes, numfields: Integer, field: Bytes)
        "key FIELDS numfields field [field ...]" tips["nondeterministic_output"]
        parse(hash_expiry::fields) like(HTtl, ttl::MILLIS);
    HExpireTime "hexpiretime" "7.4.0" Hash Fast []
        "Returns the expiration time in Unix seconds of fields."
        (key: Key, keyword: Bytes, numfields: Integer, field: Bytes)
        "key FIELDS numfields field [field ...]" parse(hash_expiry::fields)
        like(HTtl, ttl::ABSOLUTE);
    HPExpireTime "hpexpiretime" "7.4.0" Hash Fast []
        "Returns the expiration time in Unix milliseconds of fields."
        (key: Key, keyword: Bytes, numfields: Integer, field: Bytes)
        "key FIELDS numfields field [field ...]" parse(hash_expiry::fields)
        like(HTtl, ttl::MILLIS | ttl::ABSOLUTE);
    HGetDel "hgetdel" "8.0.0" Hash Fast []
        "Returns the values of fields, and deletes the fields."
        (key: Key, keyword: Bytes, numfields: Integer, field: Bytes)
        "key FIELDS numfields field [field ...]" parse(hash_expiry::fields)
        op(HGetDel = 144, (key: Key, field: List)) => hash_expiry::get_del
        { access: Write, on: Shard, old: Elements, growth: Never, cost: Constant, joins: false };
    HGetEx "hgetex" "8.0.0" Hash Fast []
        "Returns the values of fields, and sets their expiration time."
        (key: Key, keyword: Bytes, numfields: Integer, field: Bytes)
        "key [EX s | PX ms | EXAT unix-s | PXAT unix-ms | PERSIST] FIELDS numfields field \
         [field ...]"
        parse(hash_expiry::get_ex)
        op(HGetEx = 145, (key: Key, flags: Flags, time: Integer, field: List))
        => hash_expiry::get_ex
        { access: Write, on: Shard, old: Elements, growth: Bookkeeping, cost: Constant,
          joins: false };
    HSetEx "hsetex" "8.0.0" Hash Fast []
        "Sets fields of a hash, and their expiration time."
        (key: Key, keyword: Bytes, numfields: Integer, field: Bytes, value: Bytes)
        "key [FNX | FXX] [EX s | PX ms | EXAT unix-s | PXAT unix-ms | KEEPTTL] FIELDS numfields \
         field value [field value ...]"
        parse(hash_expiry::set_ex)
        op(HSetEx = 146, (key: Key, flags: Flags, time: Integer, pairs: List))
        => hash_expiry::set_ex
        { access: Write, on: Shard, old: Rows, growth: Appends, cost: Constant, joins: true };

    // Conditional writes. The operations that end in `Long` need bytes that may be on the disk.
    DelEx "delex" "8.4.0" String Fast []
        "Deletes a key, if its value or the digest of that meets a condition."
        (key: Key) "key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]"
        parse(conditional::del_ex)
        op(DelIf = 42, (key: Key, other: Bytes, flags: Flags)) => conditional::del_if
        { access: Write, on: Shard, old: Short, growth: Never, cost: Constant, joins: true }
        op(DelIfLong = 43, (key: Key, other: Bytes, flags: Flags)) => conditional::del_if
        { access: Write, on: Coordinator, old: Bytes, growth: Never, cost: Linear, joins: false }
        // `SET` with such a condition.
        op(SetIf = 44, (key: Key, value: Value, other: Bytes, flags: Flags, expiry: Expiry))
        => conditional::set_if
        { access: Write, on: Shard, old: Short, growth: Replaces, cost: Constant, joins: true }
        op(SetIfLong = 45, (key: Key, value: Value, other: Bytes, flags: Flags, expiry: Expiry))
        => conditional::set_if
        { access: Write, on: Coordinator, old: Returned, growth: Replaces,
          cost: Linear, joins: false };
    DelIfEq "delifeq" "9.0.0" String Fast []
        "Deletes a key if it has the given value."
        (key: Key, value: Bytes) parse(conditional::del_if_eq)
        like(DelIf, flags::compare::WRONG_TYPE);
    Digest "digest" "8.4.0" String Fast []
        "Returns the XXH3 hash of a string value."
        (key: Key) op(Digest = 46) => conditional::digest
        { access: Read, on: Shard, old: Bytes, growth: Never, cost: Linear, joins: false };
    MSetEx "msetex" "8.4.0" String Slow [MovableKeys]
        "Atomically sets the string values of one or more keys, and their expiration time."
        (numkeys: Integer, key: Bytes, value: Bytes)
        "numkeys key value [key value ...] [NX | XX] [EX s | PX ms | EXAT unix-s | PXAT unix-ms | \
         KEEPTTL]"
        tips["request_policy:multi_shard" "response_policy:all_succeeded"] parse(string::mset_ex)
        op(MSetEx = 47, (flags: Flags, expiry: Expiry, value: Pairs)) => conditional::mset_ex
        { access: Write, on: Shard, old: Metadata, growth: Replaces, cost: Constant, joins: true };

    // Entries of streams, and the groups that refer to them.
    XDelEx "xdelex" "8.2.0" Stream Fast []
        "Deletes entries of a stream, with a choice of what happens to those that groups need."
        (key: Key, keyword: Bytes, numids: Integer, id: Bytes)
        "key [KEEPREF | DELREF | ACKED] IDS numids id [id ...]" parse(stream::del_ex)
        op(XDelEx = 174, (key: Key, flags: Flags, id: List)) => stream::del_ex
        { access: Write, on: Shard, old: Rows, growth: Never, cost: Constant, joins: false };
    XAckDel "xackdel" "8.2.0" Stream Fast []
        "Acknowledges pending entries of a group, and deletes them from the stream."
        (key: Key, group: Bytes, keyword: Bytes, numids: Integer, id: Bytes)
        "key group [KEEPREF | DELREF | ACKED] IDS numids id [id ...]" parse(stream::ack_del)
        op(XAckDel = 175, (key: Key, flags: Flags, group: Bytes, id: List)) => stream::ack_del
        { access: Write, on: Shard, old: Rows, growth: Never, cost: Constant, joins: false };

    // Functions.
    FCall "fcall" "7.0.0" Scripting Slow
        [NoScript Stale SkipMonitor MovableKeys NeedsSettings]
        "Executes a function of a library as one transaction on the given keys."
        (function: Bytes, numkeys: Integer) "function numkeys [key ...] [arg ...]" scope(Script)
        { reach: Keys, in_multi: Committed, paused_by: Write };
    FCallRo "fcall_ro" "7.0.0" Scripting Slow
        [ReadOnly NoScript Stale SkipMonitor MovableKeys NeedsSettings]
        "Executes a function that only reads."
        (function: Bytes, numkeys: Integer) "function numkeys [key ...] [arg ...]" scope(Script)
        { reach: Keys, in_multi: Committed, paused_by: All };
}
}
