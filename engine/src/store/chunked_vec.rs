//! A list in chunks, so that growing it never copies more than one chunk.

/// Bytes of a chunk at most, unless a single push needs more.
const CHUNK_BYTES: usize = 64 << 10;

/// A list in chunks: growing or dropping it causes no latency spike, unlike a long `Vec`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Chunks<T> {
    /// None is empty but for the last one.
    chunks: Vec<Vec<T>>,
    len: usize,
}

impl<T> Default for Chunks<T> {
    fn default() -> Self {
        Self { chunks: Vec::new(), len: 0 }
    }
}

impl<T> Chunks<T> {
    const CHUNK_LEN: usize = CHUNK_BYTES / size_of::<T>();

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn push(&mut self, item: T) {
        self.chunk_for(1).push(item);
        self.len += 1;
    }

    /// Takes out the newest item.
    pub(crate) fn pop(&mut self) -> Option<T> {
        let last = self.chunks.last_mut()?;
        let item = last.pop();
        if last.is_empty() {
            self.chunks.pop();
        }
        self.len -= usize::from(item.is_some());
        item
    }

    /// Everything in its order, at once: to be called where that may take long.
    pub(crate) fn into_vec(mut self) -> Vec<T> {
        if self.chunks.len() < 2 {
            return self.chunks.pop().unwrap_or_default();
        }
        let mut all = Vec::with_capacity(self.len);
        for mut chunk in self.chunks {
            all.append(&mut chunk);
        }
        all
    }

    /// The chunk that takes `more` items. The first one grows as it must: most lists are short.
    fn chunk_for(&mut self, more: usize) -> &mut Vec<T> {
        let is_full = |last: &Vec<T>| !last.is_empty() && last.len() + more > Self::CHUNK_LEN;
        if self.chunks.last().is_none_or(is_full) {
            let capacity = if self.chunks.is_empty() { 0 } else { Self::CHUNK_LEN.max(more) };
            self.chunks.push(Vec::with_capacity(capacity));
        }
        self.chunks.last_mut().expect("one was there or has been pushed")
    }
}

impl<T: Copy> Chunks<T> {
    pub(crate) fn extend_from_slice(&mut self, items: &[T]) {
        if !items.is_empty() {
            self.chunk_for(items.len()).extend_from_slice(items);
            self.len += items.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whatever is pushed comes out in its order, or backwards by `pop`, and no chunk is larger
    /// than it may be.
    #[test]
    fn chunks_are_one_list() {
        let parts: Vec<Vec<u8>> = [0, 1, 30_000, 35_535, 65_536, 65_537, 200_000, 3]
            .map(|len| vec![len as u8; len])
            .into();
        let all = parts.concat();
        let mut chunks = Chunks::default();
        parts.iter().for_each(|part| chunks.extend_from_slice(part));
        assert_eq!((chunks.len(), chunks.is_empty()), (all.len(), false));
        assert_eq!(chunks.chunks.iter().map(Vec::len).max(), Some(200_000), "in one push");
        assert_eq!(chunks.clone().into_vec(), all);
        chunks.push(9);
        let backwards: Vec<u8> = std::iter::from_fn(|| chunks.pop()).collect();
        assert!(backwards.into_iter().rev().eq(all.into_iter().chain([9])));
        assert_eq!(chunks, Chunks::default());
    }
}
