//! A reply as a tree that keeps all that its bytes say, for comparing it part by part.

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tree {
    /// The first byte in the protocol. The two nulls of RESP2 have `n` (string) and `N` (list).
    pub(crate) kind: u8,
    pub(crate) text: Vec<u8>,
    /// The keys and values of a map alternate.
    pub(crate) items: Vec<Self>,
}

/// A place where two trees differ.
pub(crate) struct Mismatch<'a> {
    pub(crate) ours: &'a Tree,
    pub(crate) redis: &'a Tree,
    /// The text before it in its list, which in a map is its key.
    pub(crate) label: &'a [u8],
    /// Its index in that list.
    pub(crate) index: usize,
}

impl Tree {
    /// Takes one well-formed reply from `input`.
    pub(crate) fn take(input: &mut &[u8]) -> Self {
        let end = input.iter().position(|&byte| byte == b'\r').expect("a whole line");
        let (kind, line) = (input[0], &input[1..end]);
        *input = &input[end + 2..];
        let len = String::from_utf8_lossy(line).parse::<usize>();
        match (kind, len) {
            (b'$', Err(_)) => Self { kind: b'n', ..Self::default() },
            (b'*', Err(_)) => Self { kind: b'N', ..Self::default() },
            (b'$' | b'=', Ok(len)) => {
                let text = input[..len].to_vec();
                *input = &input[len + 2..];
                Self { kind, text, items: Vec::new() }
            }
            (b'*' | b'~' | b'%', Ok(len)) => {
                let count = if kind == b'%' { 2 * len } else { len };
                let items = (0..count).map(|_| Self::take(input)).collect();
                Self { kind, text: Vec::new(), items }
            }
            _ => Self { kind, text: line.to_vec(), items: Vec::new() },
        }
    }

    pub(crate) fn number(&self) -> Option<f64> {
        String::from_utf8_lossy(&self.text).parse().ok()
    }

    /// The texts of its strings and numbers, in their order.
    pub(crate) fn texts(&self) -> Vec<&[u8]> {
        match self.kind {
            b'$' | b',' | b':' => vec![&self.text],
            _ => self.items.iter().flat_map(Self::texts).collect(),
        }
    }

    /// Sorts its items in groups of `width`.
    pub(crate) fn sorted(mut self, width: usize) -> Self {
        let mut groups: Vec<_> = self.items.chunks(width).collect();
        groups.sort();
        self.items = groups.concat();
        self
    }

    /// The same without the entries that have one of these keys, at any depth.
    pub(crate) fn without(mut self, keys: &[&str]) -> Self {
        let is_key = |item: &Self| keys.iter().any(|key| key.as_bytes() == item.text);
        while let Some(at) = self.items.iter().position(is_key) {
            self.items.drain(at..at + 2);
        }
        self.items = self.items.into_iter().map(|item| item.without(keys)).collect();
        self
    }

    /// Sorts the entries of each map that has this key, at any depth.
    pub(crate) fn with_sorted_maps(mut self, key: &[u8]) -> Self {
        self.items = self.items.into_iter().map(|item| item.with_sorted_maps(key)).collect();
        let has_key = self.kind == b'%' && self.items.iter().any(|item| item.text == key);
        if has_key { self.sorted(2) } else { self }
    }

    /// Whether it equals `redis` but for places that `allows` accepts.
    pub(crate) fn matches(&self, redis: &Self, allows: &dyn Fn(&Mismatch<'_>) -> bool) -> bool {
        Mismatch { ours: self, redis, label: b"", index: 0 }.is_allowed(allows)
    }
}

impl Mismatch<'_> {
    fn is_allowed(&self, allows: &dyn Fn(&Mismatch<'_>) -> bool) -> bool {
        let Self { ours, redis, .. } = self;
        if ours.kind != redis.kind || ours.items.len() != redis.items.len() {
            return false;
        }
        let is_item_allowed = |index: usize| {
            let label = index.checked_sub(1).map_or(&[][..], |before| &ours.items[before].text);
            let (ours, redis) = (&ours.items[index], &redis.items[index]);
            Mismatch { ours, redis, label, index }.is_allowed(allows)
        };
        (ours.text == redis.text || allows(self)) && (0..ours.items.len()).all(is_item_allowed)
    }
}
