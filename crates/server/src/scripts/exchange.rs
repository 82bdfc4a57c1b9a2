//! Cached scripts on their way between nodes. Each is a byte for its origin, and its text.

use coracle_engine::command::CommandId;
use coracle_script::Sha;

use super::Scripts;
use super::cache::Origin;
use crate::call::Call;
use crate::mutex::lock;

/// Bytes of the scripts of one exchange, which must fit into a frame.
const BYTES_MAX: usize = 12 << 20;
/// Their number.
const COUNT_MAX: usize = 65_536;

impl Scripts {
    /// The scripts that an `EVALSHA` or `SCRIPT EXISTS` names, and that this node lacks.
    pub(crate) fn missing(&self, call: &Call<'_>) -> Vec<Sha> {
        let named = match call.id {
            CommandId::EvalSha | CommandId::EvalShaRo => &call.args[1..2],
            CommandId::ScriptExists => call.rest(),
            _ => return Vec::new(),
        };
        let (digests, cache) = (named.iter().filter_map(|it| Sha::parse(it)), lock(&self.cache));
        digests.filter(|&sha| cache.origin(sha).is_none()).take(COUNT_MAX).collect()
    }

    /// The scripts of `SCRIPT LOAD`, the most recently used first.
    pub(crate) fn loaded(&self) -> Vec<Sha> {
        lock(&self.cache).loaded().take(COUNT_MAX).collect()
    }

    /// The first of these scripts that are cached.
    pub(crate) fn export(&self, digests: impl IntoIterator<Item = Sha>) -> Vec<Vec<u8>> {
        let (mut exported, mut bytes) = (Vec::new(), 0);
        for sha in digests {
            let cache = lock(&self.cache);
            let Some((origin, body)) = cache.origin(sha).zip(cache.referenced(sha)) else {
                continue;
            };
            bytes += body.len();
            if bytes > BYTES_MAX {
                break;
            }
            exported.push([&[u8::from(origin == Origin::Load)], &*body].concat());
        }
        exported
    }

    /// Caches what another node has exported.
    pub(crate) fn import<'a>(&self, scripts: impl Iterator<Item = &'a [u8]>) {
        for (&is_loaded, body) in scripts.filter_map(<[u8]>::split_first) {
            let (sha, origin) =
                (Sha::of(body), if is_loaded == 1 { Origin::Load } else { Origin::Eval });
            lock(&self.cache).insert(sha, body, origin);
        }
    }
}
