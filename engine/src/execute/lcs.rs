//! `LCS`: the longest common subsequence of two values. Where several are equally long, it is the
//! one that Redis gives.

use crate::Reply;
use crate::command::error::CommandError;
use crate::command::flags::lcs::{IDX, LEN, WITH_MATCH_LEN};
use crate::command::tiny_limits::effective;
use crate::execute::keys::Keys;
use crate::execute::stop::{CommandResult, Stop};

/// Limit on the product of both lengths. The table takes one bit for each pair of bytes, and the
/// time grows alike.
pub(super) const PAIRS_MAX: usize = 1 << 26;
const _: () = assert!(PAIRS_MAX.isqrt() <= u16::MAX as usize, "lengths are counted in u16");

/// Bytes in a row that both values have in the subsequence.
struct Match {
    first_start: usize,
    second_start: usize,
    len: usize,
}

pub(super) fn lcs(
    keys: &Keys<'_>,
    first: &[u8],
    second: &[u8],
    match_bytes_min: i64,
    flags: u8,
) -> CommandResult {
    let string = |key| -> Result<_, Stop> {
        let refusal = || CommandError::other("The specified keys must contain string values");
        Ok(keys.entry(key)?.map(|entry| entry.string().ok_or_else(refusal)).transpose()?)
    };
    let (first, second) = (string(first)?, string(second)?);
    let (first, second) = (keys.bytes(first)?, keys.bytes(second)?);
    if first.len() * second.len() > effective(PAIRS_MAX) {
        Err(CommandError::limit(format!(
            "values of {} and {} bytes are too long for LCS: the product of their lengths may be \
             at most {PAIRS_MAX}",
            first.len(),
            second.len()
        )))?;
    }
    let budget = keys.budget();
    for value in [&first, &second] {
        value.count_scan(first.len() * second.len(), budget)?;
    }
    let (first, second) =
        (first.part(0..first.len(), budget)?, second.part(0..second.len(), budget)?);
    Ok(reply(&first, &second, match_bytes_min, flags))
}

fn reply(first: &[u8], second: &[u8], match_bytes_min: i64, flags: u8) -> Reply {
    let matches = matches(first, second);
    let len = Reply::count(matches.iter().map(|it| it.len).sum());
    if flags & LEN != 0 {
        return len;
    }
    if flags & IDX == 0 {
        let parts = matches.iter().rev().map(|it| &first[it.first_start..][..it.len]);
        return Reply::Bulk(parts.flatten().copied().collect());
    }
    let len_min = usize::try_from(match_bytes_min).unwrap_or(0);
    let shown = matches.iter().filter(|it| it.len >= len_min).map(|it| {
        let range = |at| Reply::Array(vec![Reply::count(at), Reply::count(at + it.len - 1)]);
        let mut fields = vec![range(it.first_start), range(it.second_start)];
        fields.extend((flags & WITH_MATCH_LEN != 0).then(|| Reply::count(it.len)));
        Reply::Array(fields)
    });
    Reply::Map(vec![
        (Reply::Bulk(b"matches".to_vec()), Reply::Array(shown.collect())),
        (Reply::Bulk(b"len".to_vec()), len),
    ])
}

/// The matches, the last one first.
fn matches(first: &[u8], second: &[u8]) -> Vec<Match> {
    let table = table(first, second);
    let (mut i, mut j, mut found) = (first.len(), second.len(), Vec::new());
    while i > 0 && j > 0 {
        let pairs = first[..i].iter().rev().zip(second[..j].iter().rev());
        let len = pairs.take_while(|(a, b)| a == b).count();
        let pair = (i - 1) * second.len() + j - 1;
        if len > 0 {
            (i, j) = (i - len, j - len);
            found.push(Match { first_start: i, second_start: j, len });
        } else if table[pair / 64] >> (pair % 64) & 1 == 1 {
            i -= 1;
        } else {
            j -= 1;
        }
    }
    found
}

/// One bit for each pair of prefixes whose last bytes differ: whether they have more in common
/// without the last byte of the first than without that of the second.
fn table(first: &[u8], second: &[u8]) -> Vec<u64> {
    let mut table = vec![0; (first.len() * second.len()).div_ceil(64)];
    // What each prefix of `second` has in common with the bytes of `first` seen so far.
    let mut row = vec![0u16; second.len()];
    let mut pair = 0;
    for a in first {
        let (mut left, mut diagonal) = (0, 0);
        for (b, cell) in second.iter().zip(&mut row) {
            let above = *cell;
            table[pair / 64] |= u64::from(above > left) << (pair % 64);
            *cell = if a == b { diagonal + 1 } else { above.max(left) };
            (left, diagonal, pair) = (*cell, above, pair + 1);
        }
    }
    table
}
