//! Request generation: open loop, closed loop, and the preload.

use fastrand::Rng;

use crate::collections::fills_per_key;
use crate::keys::KeyChooser;
use crate::ledger::Ledger;
use crate::meter::Meter;
use crate::options::{Command, Options};
use crate::request::{Op, Request};
use crate::schedule::Schedule;

/// Maximum number of requests generated in one turn, so that replies are handled in between.
const PER_TURN_MAX: usize = 1024;

/// Neighbours tried for a write when the chosen key has one in flight.
const PROBES_MAX: u64 = 64;

/// The pacing of requests.
#[derive(Debug)]
enum Pace {
    /// Open loop: by a schedule.
    Open(Schedule),
    /// Closed loop: this many requests are always outstanding.
    Closed { in_flight: usize },
    /// A closed loop that writes all keys in order, as often as it takes to fill them.
    Sweep { next: u64, end: u64, in_flight: usize },
}

/// Generates the requests of one phase of a run.
#[derive(Debug)]
pub(crate) struct Source {
    pace: Pace,
    /// When the schedule begins.
    start_ns: u64,
    /// No request is made at or after this.
    pub(crate) end_ns: u64,
    chooser: KeyChooser,
    key_count: u64,
    read_ratio: f64,
    rng: Rng,
    sequence: u64,
    /// Scheduled times of writes for which every key tried had one in flight, in order.
    keyless: std::collections::VecDeque<u64>,
    /// The operation that a closed loop has drawn and found no free key for.
    put_off: Option<Op>,
    backlog_max: usize,
}

/// Outstanding requests and free capacity, at the time when requests are generated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// Sent and not answered.
    pub(crate) in_flight: usize,
    /// Made and not sent.
    pub(crate) backlog: usize,
    /// How many more the connections can take at once.
    pub(crate) room: usize,
}

impl Source {
    /// The source of the measured load. `first_sequence` marks its writes when there is no ledger.
    pub(crate) fn load(options: &Options, start_ns: u64, end_ns: u64, first_sequence: u64) -> Self {
        let pace = match options.rate {
            Some(rate) => Pace::Open(Schedule::new(rate, options.arrival, !options.seed)),
            None => Pace::Closed { in_flight: options.connections * options.pipeline },
        };
        Self {
            pace,
            start_ns,
            end_ns,
            chooser: KeyChooser::new(options.dist, options.keys),
            key_count: options.keys,
            read_ratio: if options.command == Command::Get { 1.0 } else { options.read_ratio },
            rng: Rng::with_seed(options.seed),
            sequence: first_sequence,
            keyless: std::collections::VecDeque::new(),
            put_off: None,
            backlog_max: options.backlog,
        }
    }

    /// The source of the preload: one write of every key, or of every element.
    pub(crate) fn sweep(options: &Options, first_sequence: u64) -> Self {
        let in_flight = options.connections * options.pipeline;
        let mut source = Self::load(options, 0, u64::MAX, first_sequence);
        source.pace =
            Pace::Sweep { next: 0, end: options.keys * fills_per_key(options), in_flight };
        source.read_ratio = 0.0;
        source
    }

    /// Whether nothing is due any more. Writes may still wait for a key.
    pub(crate) fn is_finished(&self, now_ns: u64) -> bool {
        match self.pace {
            Pace::Sweep { next, end, .. } => next == end || now_ns >= self.end_ns,
            // Everything scheduled before the end is still made.
            Pace::Open(ref schedule) => {
                now_ns >= self.end_ns && self.start_ns + schedule.next_due_ns() >= self.end_ns
            }
            Pace::Closed { .. } => now_ns >= self.end_ns,
        }
    }

    /// When the next request is due, if the clock decides that.
    pub(crate) fn next_due_ns(&self) -> Option<u64> {
        match &self.pace {
            Pace::Open(schedule) => {
                Some(self.start_ns + schedule.next_due_ns()).filter(|&due| due < self.end_ns)
            }
            Pace::Closed { .. } | Pace::Sweep { .. } => None,
        }
    }

    /// Number of scheduled writes that wait for a free key.
    pub(crate) fn keyless_count(&self) -> usize {
        self.keyless.len()
    }

    /// Removes the writes that wait for a key and were due before `before_ns`; returns their times.
    pub(crate) fn expire(&mut self, before_ns: u64) -> impl Iterator<Item = u64> {
        let count = self.keyless.partition_point(|&intended_ns| intended_ns < before_ns);
        self.keyless.drain(..count)
    }

    /// Number of requests of the preload that are not made yet.
    pub(crate) fn writes_left(&self) -> u64 {
        match self.pace {
            Pace::Sweep { next, end, .. } => end - next,
            Pace::Open(_) | Pace::Closed { .. } => 0,
        }
    }

    /// Generates the requests that are due, and passes them to `take`.
    pub(crate) fn make(
        &mut self,
        now_ns: u64,
        load: Load,
        ledger: &mut Option<Ledger>,
        meter: &mut Meter,
        mut take: impl FnMut(Request),
    ) {
        let mut made = 0;
        while let Some(&intended_ns) = self.keyless.front() {
            // Not made in this turn: that it is late is not the generator's fault.
            let made_ns = intended_ns;
            let Some(request) = self.request(Op::Write, intended_ns, made_ns, ledger) else {
                break;
            };
            self.keyless.pop_front();
            take(request);
            made += 1;
        }
        for _ in 0..PER_TURN_MAX {
            let outstanding = load.in_flight + load.backlog + made;
            let Some(intended_ns) = self.take_due(now_ns, outstanding) else { return };
            let open = matches!(self.pace, Pace::Open(_));
            let waiting = (load.backlog + made).saturating_sub(load.room) + self.keyless.len();
            if open && waiting >= self.backlog_max {
                meter.drop_one(intended_ns);
                continue;
            }
            let op = self.put_off.take().unwrap_or_else(|| self.draw());
            match self.request(op, intended_ns, now_ns, ledger) {
                Some(request) => {
                    take(request);
                    made += 1;
                }
                None if open => self.keyless.push_back(intended_ns),
                // The closed loop tries again when something was answered.
                None => {
                    self.put_off = Some(op);
                    return;
                }
            }
        }
    }

    fn take_due(&mut self, now_ns: u64, outstanding: usize) -> Option<u64> {
        match &mut self.pace {
            Pace::Open(schedule) => {
                let last = now_ns.min(self.end_ns - 1).checked_sub(self.start_ns)?;
                Some(self.start_ns + schedule.take_due(last)?)
            }
            Pace::Closed { in_flight } => {
                (outstanding < *in_flight && now_ns < self.end_ns).then_some(now_ns)
            }
            Pace::Sweep { next, end, in_flight } => {
                (outstanding < *in_flight && *next < *end && now_ns < self.end_ns).then_some(now_ns)
            }
        }
    }

    fn draw(&mut self) -> Op {
        if self.read_ratio > 0.0 && self.rng.f64() < self.read_ratio { Op::Read } else { Op::Write }
    }

    /// Chooses a key; `None` if none is free for a recorded write.
    fn request(
        &mut self,
        op: Op,
        intended_ns: u64,
        made_ns: u64,
        ledger: &mut Option<Ledger>,
    ) -> Option<Request> {
        let (chosen, fill) = match self.pace {
            Pace::Sweep { next, .. } => {
                let fill = u32::try_from(next / self.key_count).expect("elements are validated");
                (next % self.key_count, Some(fill))
            }
            Pace::Open(_) | Pace::Closed { .. } => (self.chooser.choose(&mut self.rng), None),
        };
        let (key, sequence) = match (op, ledger) {
            (Op::Read, Some(ledger)) => (chosen, ledger.floor(chosen)),
            (Op::Write, Some(ledger)) => (0..PROBES_MAX.min(self.key_count))
                .map(|step| (chosen + step) % self.key_count)
                .find_map(|key| Some((key, ledger.begin(key)?)))?,
            (Op::Read, None) => (chosen, 0),
            (Op::Write, None) => {
                self.sequence += 1;
                (chosen, self.sequence)
            }
        };
        if let Pace::Sweep { next, .. } = &mut self.pace {
            *next += 1;
        }
        let sent_ns = made_ns;
        Some(Request { key, sequence, intended_ns, sent_ns, op, fill, redirects: 0, conn: 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make(source: &mut Source, now_ns: u64, in_flight: usize, backlog: usize) -> Vec<Request> {
        let mut made = Vec::new();
        let mut meter = Meter::new(0..u64::MAX);
        let load = Load { in_flight, backlog, room: 0 };
        source.make(now_ns, load, &mut None, &mut meter, |request| made.push(request));
        made
    }

    #[test]
    fn a_closed_loop_replaces_what_was_answered() {
        let options = Options { connections: 2, pipeline: 5, ..Options::default() };
        let mut source = Source::load(&options, 100, 1_000, 0);
        assert_eq!(make(&mut source, 100, 0, 0).len(), 10);
        assert_eq!(make(&mut source, 200, 7, 0).len(), 3);
        assert_eq!(make(&mut source, 200, 7, 3).len(), 0, "what waits counts, too");
        assert!(!source.is_finished(999) && source.is_finished(1_000));
        assert_eq!(make(&mut source, 1_000, 0, 0).len(), 0);
    }

    /// A late turn makes all that was due, with the times at which it was due.
    #[test]
    fn an_open_loop_keeps_the_intended_times() {
        let options = Options { rate: Some(1e7), ..Options::default() };
        let mut source = Source::load(&options, 1_000, 2_000, 0);
        assert_eq!(make(&mut source, 999, 0, 0).len(), 0);
        let made = make(&mut source, 1_250, 50, 50);
        let times: Vec<u64> = made.iter().map(|request| request.intended_ns).collect();
        assert_eq!(times, [1_000, 1_100, 1_200]);
        assert_eq!(source.next_due_ns(), Some(1_300));
        assert!(!source.is_finished(5_000), "what was scheduled before the end is still made");
        assert_eq!(make(&mut source, 5_000, 0, 0).len(), 7);
        assert!(source.is_finished(5_000));
        assert_eq!(source.next_due_ns(), None);
    }

    #[test]
    fn an_overlong_backlog_is_dropped_and_counted() {
        let options = Options { rate: Some(1e6), backlog: 20, ..Options::default() };
        let mut source = Source::load(&options, 0, 1_000_000, 0);
        let mut meter = Meter::new(0..u64::MAX);
        let mut made = 0;
        let load = Load { in_flight: 500, backlog: 15, room: 0 };
        source.make(99_000, load, &mut None, &mut meter, |_| made += 1);
        assert_eq!((made, meter.dropped), (5, 95));
        // What goes out at once does not wait.
        let load = Load { in_flight: 0, backlog: 0, room: 70 };
        source.make(199_000, load, &mut None, &mut meter, |_| made += 1);
        assert_eq!((made, meter.dropped), (5 + 90, 95 + 10));
    }

    /// Writes that find no free key stay writes, and the generator is not late with them.
    #[test]
    fn writes_wait_for_a_free_key() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let options =
            Options { keys: 1, read_ratio: 0.5, rate: Some(1e9), seed: 3, ..Options::default() };
        let mut ledger =
            Some(Ledger::create(&dir.path().join("acked"), &options, 0).expect("created"));
        let load = Load { in_flight: 0, backlog: 0, room: 0 };
        let mut meter = Meter::new(0..u64::MAX);
        let mut turn = |source: &mut Source, now_ns, ledger: &mut Option<Ledger>| {
            let mut writes = Vec::new();
            source.make(now_ns, load, ledger, &mut meter, |request| {
                writes.extend((request.op == Op::Write).then_some(request));
            });
            writes
        };
        let free = |ledger: &mut Option<Ledger>, write: Request| {
            ledger.as_mut().expect("a ledger").acked(write.key, write.sequence);
        };

        let mut source = Source::load(&options, 0, 100, 0);
        let mut waiting = 0;
        for now_ns in [100, 200, 300, 400] {
            let writes = turn(&mut source, now_ns, &mut ledger);
            assert_eq!(writes.len(), 1, "one key, one write");
            assert!(writes[0].sent_ns < 100 || now_ns == 100, "{:?}", writes[0]);
            assert!(now_ns == 100 || source.keyless_count() == waiting - 1);
            waiting = source.keyless_count();
            free(&mut ledger, writes[0]);
        }
        assert!(source.is_finished(400), "whoever waits for a key does not prolong the load");
        assert_eq!(source.expire(u64::MAX).count(), waiting);

        let closed = Options { rate: None, ..options };
        let mut source = Source::load(&closed, 0, u64::MAX, 0);
        for now_ns in 1..50 {
            let writes = turn(&mut source, now_ns, &mut ledger);
            assert_eq!(writes.len(), 1, "the second one was put off, and is the next");
            assert_eq!(source.put_off, Some(Op::Write));
            free(&mut ledger, writes[0]);
        }
    }

    #[test]
    fn a_sweep_writes_every_key_once() {
        let options = Options { keys: 40, read_ratio: 0.5, ..Options::default() };
        let mut source = Source::sweep(&options, 0);
        let made = make(&mut source, 5, 0, 0);
        let keys: Vec<u64> = made.iter().map(|request| request.key).collect();
        assert_eq!(keys, (0..40).collect::<Vec<_>>());
        assert!(made.iter().all(|request| request.op == Op::Write));
        assert!(source.is_finished(5));
    }

    #[test]
    fn the_mix_has_its_ratio() {
        let options =
            Options { read_ratio: 0.3, rate: Some(1e9), connections: 100, ..Options::default() };
        let mut source = Source::load(&options, 0, u64::MAX, 0);
        let made: Vec<Request> = (1..20).flat_map(|n| make(&mut source, n * 2_000, 0, 0)).collect();
        let reads = made.iter().filter(|request| request.op == Op::Read).count() as f64;
        let share = reads / made.len() as f64;
        assert!(made.len() > 10_000 && (share - 0.3).abs() < 0.02, "{share} of {}", made.len());
    }
}
