//! Adds a piece to a stream, for `RESTORE` and `KV.APPEND`.

use std::collections::BTreeSet;

use super::edit::StreamEditor;
use super::rows::{Delivery, Group, Head, Pending, Serial};
use super::view::{ALL, Stream};
use crate::command::elements::StreamPart;
use crate::command::encoding::EncodedArgs;
use crate::command::error::CommandError;
use crate::command::stream_id::StreamId;
use crate::execute::collections::restore::repeated;
use crate::execute::work_budget::WorkBudget;
use crate::store::Editor;

/// Adds the entries above the last one, and puts all other parts in place of those that exist.
pub(in crate::execute::collections) fn restore(
    rows: &mut Editor<'_>,
    position: usize,
    args: EncodedArgs<'_>,
    budget: &WorkBudget,
) -> Result<(), CommandError> {
    let elements = count_if_sound(args.clone()).ok_or(CommandError::BadPayload)?;
    // After a gap the missing entries could never be added.
    repeated(Stream(rows).len(), position)?;
    budget.change(elements)?;

    let stream = &mut StreamEditor(rows);
    let parts = || {
        let mut args = args.clone();
        std::iter::from_fn(move || StreamPart::take(&mut args))
    };
    let top = top_id(stream.view());
    stream.append_all(parts().filter_map(|part| match part {
        StreamPart::Entry { id, strings } if id > top => Some((id, strings)),
        _ => None,
    }));
    let (mut group, mut consumer) = (Serial::default(), Serial::default());
    for part in parts() {
        match part {
            StreamPart::Entry { .. } => {}
            StreamPart::Head { last_id, max_deleted_id, entries_added } => {
                // A piece that is sent again has a head that knows nothing of later entries.
                let len = i64::try_from(stream.view().len()).unwrap_or(i64::MAX);
                stream.put_head(Head {
                    last_id: last_id.max(top_id(stream.view())),
                    max_deleted_id,
                    entries_added: entries_added.max(len),
                    ..stream.view().head()
                });
            }
            StreamPart::Group { last_id: last_delivered_id, entries_read, name } => {
                let old = stream.view().group(name);
                group = old.map_or_else(|| stream.new_serial(), |old| old.serial);
                let entries_read = Some(entries_read).filter(|&count| count >= 0);
                stream.put_group(name, Group { serial: group, last_delivered_id, entries_read });
            }
            StreamPart::Consumer { seen_ms, active_ms, name } => {
                let active_ms = Some(active_ms).filter(|&ms| ms != -1);
                consumer = stream.put_consumer(group, name, seen_ms, |_| active_ms);
            }
            StreamPart::Pending { id, delivered_ms, deliveries } => {
                let delivery = Delivery { at_ms: delivered_ms, count: deliveries.max(0) };
                stream.put_pending(group, Pending { id, consumer, delivery });
            }
        }
    }
    Ok(())
}

/// The id of the last entry; `0-0` if there is none.
fn top_id(stream: Stream<'_>) -> StreamId {
    stream.entries(ALL).next_back().map_or(StreamId::ZERO, |entry| entry.id)
}

/// The number of parts after the head; `None` if no stream could have them.
fn count_if_sound(mut args: EncodedArgs<'_>) -> Option<usize> {
    let StreamPart::Head { last_id, .. } = StreamPart::take(&mut args)? else { return None };
    let (mut count, mut top) = (0, StreamId::ZERO);
    let (mut groups, mut consumers, mut pending) =
        (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    while args.len() > 0 {
        let is_sound = match StreamPart::take(&mut args)? {
            StreamPart::Head { .. } => false,
            StreamPart::Entry { id, .. } => std::mem::replace(&mut top, id) < id && id <= last_id,
            StreamPart::Group { name, .. } => {
                consumers.clear();
                pending.clear();
                groups.insert(name)
            }
            StreamPart::Consumer { name, .. } => !groups.is_empty() && consumers.insert(name),
            StreamPart::Pending { id, .. } => !consumers.is_empty() && pending.insert(id),
        };
        count = is_sound.then_some(count + 1)?;
    }
    Some(count)
}
