//! Commands that are kept for later. They take four bytes more than each argument, and however
//! many there are, growing moves only a few of them.

/// Memory of an argument beside its bytes and length, while its command is decoded.
pub(super) const ARGUMENT_BYTES: usize = 16;

/// Bytes of a block. A longer argument has a block of its own.
const BLOCK_BYTES: usize = 256 << 10;
const NUMBER_BYTES: usize = size_of::<u32>();

/// A list of commands: each is its number of arguments, and each argument its length and bytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Packed {
    /// No argument spans two.
    blocks: Vec<Vec<u8>>,
}

impl Packed {
    pub(super) fn of(args: &[&[u8]]) -> Self {
        let mut packed = Self::default();
        packed.push(args);
        packed
    }

    pub(super) fn push(&mut self, args: &[&[u8]]) {
        let bytes = args.iter().map(|arg| NUMBER_BYTES + arg.len()).sum::<usize>();
        if bytes < BLOCK_BYTES {
            self.push_number(args.len(), bytes);
            let block = self.blocks.last_mut().expect("the command has begun");
            for arg in args {
                block.extend_from_slice(&(arg.len() as u32).to_le_bytes());
                block.extend_from_slice(arg);
            }
            return;
        }
        self.begin_command(args.len());
        for arg in args {
            self.begin_argument(arg.len());
            self.extend(arg);
        }
    }

    /// So many arguments must follow.
    pub(super) fn begin_command(&mut self, count: usize) {
        self.push_number(count, 0);
    }

    /// So many bytes must follow.
    pub(super) fn begin_argument(&mut self, length: usize) {
        self.push_number(length, length);
    }

    pub(super) fn extend(&mut self, bytes: &[u8]) {
        self.blocks.last_mut().expect("an argument has begun").extend_from_slice(bytes);
    }

    /// Moves the commands of `other` behind these.
    pub(super) fn append(&mut self, mut other: Self) {
        self.blocks.append(&mut other.blocks);
    }

    /// The commands, each with all its arguments.
    pub(super) fn commands(&self) -> impl Iterator<Item = Vec<&[u8]>> {
        let mut reader = Reader { blocks: self.blocks.iter(), rest: &[] };
        std::iter::from_fn(move || reader.arguments(usize::MAX))
    }

    /// The first arguments of the first command.
    pub(super) fn first(&self, count_max: usize) -> Vec<&[u8]> {
        Reader { blocks: self.blocks.iter(), rest: &[] }.arguments(count_max).unwrap_or_default()
    }

    fn push_number(&mut self, number: usize, following_bytes: usize) {
        let bytes = NUMBER_BYTES + following_bytes;
        match self.blocks.last_mut() {
            Some(block) if block.len() + bytes <= BLOCK_BYTES => block.reserve(bytes),
            _ => self.blocks.push(Vec::with_capacity(bytes.next_multiple_of(256))),
        }
        self.extend(&u32::try_from(number).expect("commands are far below 4 GiB").to_le_bytes());
    }
}

struct Reader<'a> {
    blocks: std::slice::Iter<'a, Vec<u8>>,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    fn arguments(&mut self, count_max: usize) -> Option<Vec<&'a [u8]>> {
        let count = self.number()?.min(count_max);
        let mut args = Vec::with_capacity(count);
        for _ in 0..count {
            let length = self.number()?;
            args.push(self.rest.split_off(..length)?);
        }
        Some(args)
    }

    fn number(&mut self) -> Option<usize> {
        if self.rest.is_empty() {
            self.rest = self.blocks.next()?;
        }
        let (number, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(u32::from_le_bytes(*number) as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_come_back_wherever_blocks_end() {
        let bytes: Vec<u8> = (0..=250).cycle().take(2 * BLOCK_BYTES).collect();
        for length in (BLOCK_BYTES - 24..=BLOCK_BYTES).chain([0, 2 * BLOCK_BYTES]) {
            let commands: [&[&[u8]]; 2] = [&[&bytes[..length], b"", b"a"], &[b""]];
            let (mut packed, mut other) = (Packed::default(), Packed::default());
            packed.push(commands[0]);
            other.push(commands[1]);
            packed.append(other);
            packed.push(commands[0]);
            assert!(packed.commands().eq([commands[0], commands[1], commands[0]]), "{length}");
            assert!(packed.first(2) == commands[0][..2], "{length}");
        }
    }
}
