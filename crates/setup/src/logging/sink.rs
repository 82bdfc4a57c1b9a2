//! A thread that writes log lines, so that a slow sink blocks no other thread.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use crossbeam::channel::{self, Receiver, Sender};
use tracing_subscriber::fmt::MakeWriter;

/// How long the end of the process waits for a sink that is stuck.
const END_PATIENCE: Duration = Duration::from_secs(1);

enum Message {
    Line(Vec<u8>),
    /// Nothing follows.
    End,
}

/// The non-blocking writer of log lines. Lines that find the queue full are dropped and counted.
#[derive(Clone)]
pub(crate) struct Lines {
    queue: Sender<Message>,
    dropped: DroppedLines,
}

/// A shared counter of dropped log lines.
#[derive(Clone, Default)]
pub struct DroppedLines(Arc<AtomicU64>);

impl DroppedLines {
    /// Number of lines dropped so far.
    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Flushes the queued lines when it is dropped.
pub(crate) struct Flush {
    queue: Sender<Message>,
    ended: Receiver<()>,
}

/// Starts the thread. At most `queued_max` lines wait for it.
pub(crate) fn start(
    sink: impl Write + Send + 'static,
    queued_max: usize,
) -> io::Result<(Lines, Flush)> {
    let (queue, messages) = channel::bounded(queued_max);
    let (end, ended) = channel::bounded(1);
    thread::Builder::new().name("log".to_owned()).spawn(move || {
        write_all(&messages, sink);
        let _ = end.send(());
    })?;
    let lines = Lines { queue: queue.clone(), dropped: DroppedLines::default() };
    Ok((lines, Flush { queue, ended }))
}

/// A line that cannot be written is lost: there is nowhere to say so.
fn write_all(messages: &Receiver<Message>, mut sink: impl Write) {
    while let Ok(Message::Line(line)) = messages.recv() {
        let _ = sink.write_all(&line);
        if messages.is_empty() {
            let _ = sink.flush();
        }
    }
    let _ = sink.flush();
}

impl Lines {
    pub(crate) fn dropped(&self) -> DroppedLines {
        self.dropped.clone()
    }
}

impl Write for Lines {
    /// Takes a whole line, as the formatter gives it.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.queue.try_send(Message::Line(line.to_vec())).is_err() {
            self.dropped.0.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Lines {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }
}

impl Drop for Flush {
    fn drop(&mut self) {
        if self.queue.send_timeout(Message::End, END_PATIENCE).is_ok() {
            let _ = self.ended.recv_timeout(END_PATIENCE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each write waits until it may go on.
    struct Slow {
        may_write: Receiver<()>,
        written: Sender<Vec<u8>>,
    }

    impl Write for Slow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let _ = self.may_write.recv();
            self.written.send(bytes.to_vec()).expect("the test looks at it");
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_slow_sink_holds_nobody_up_and_loses_nothing_that_was_queued() {
        let (let_go, may_write) = channel::unbounded();
        let (written, lines) = channel::unbounded();
        let (mut writer, flush) = start(Slow { may_write, written }, 4).expect("a thread");
        let dropped = writer.dropped();
        for n in 0..20u8 {
            writer.write_all(&[n]).expect("it takes or drops a line");
        }
        // One may have been taken out of the queue already.
        assert!((15..=16).contains(&dropped.count()), "{} of 20", dropped.count());
        drop(let_go);
        drop(flush);
        let kept: Vec<_> = lines.try_iter().collect();
        assert_eq!(kept.len() as u64, 20 - dropped.count());
        assert_eq!(kept[..4], [[0], [1], [2], [3]]);
    }
}
