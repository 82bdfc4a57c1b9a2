//! Asks for the keys that the patterns of a `SORT` name. They are undeclared keys like those of a
//! script, so the command is atomic with them, in whichever shards they are.

use crate::Database;
use crate::Reply;
use crate::command::encoding::CommandView;
use crate::command::sort::{Column, Pattern};
use crate::execute::collections::sort::{Sort, element_count, elements, is_sortable};
use crate::execute::fetch::Need;
use crate::execute::questions::Question;
use crate::execute::value::Entry;
use crate::execute::workspace::Workspace;
use crate::store::Kind;

/// Keys that a script waits for at once.
const AWAITED_MAX: usize = 1024;

impl Workspace {
    /// Executes a `SORT` with patterns, whose declared keys have their copies.
    pub(super) fn execute_sort(&mut self, view: &CommandView<'_>) -> Reply {
        match self.touch_sort_keys(view) {
            Ok(true) => {
                self.budget.set_held(self.held_bytes());
                self.execute_on_copies(view)
            }
            Ok(false) => self.assume_empty(view),
            Err(refusal) => self.refuse(refusal),
        }
    }

    /// Returns false if a key lacks its value or its rows. It fails only at a limit.
    fn touch_sort_keys(&mut self, view: &CommandView<'_>) -> Result<bool, Reply> {
        let (key, limit) = (view.arg(3), (view.number(0), view.number(1)));
        let sort = Sort::new(key, limit, view.arg(2), view.flags, view.keys().count() > 1);
        let rows = self.copies.get(key).and_then(|item| item.value().collection());
        let Some(rows) = rows.filter(|it| is_sortable(it.kind())).cloned() else { return Ok(true) };
        if let Some(by) = sort.by {
            let all = elements(&rows, 0..element_count(&rows), &self.budget)?;
            if !self.touch_named(by, sort.database, &all)? {
                return Ok(false);
            }
        }
        if !sort.columns.iter().any(|it| matches!(it, Column::Get(_))) {
            return Ok(true);
        }
        let selected =
            match sort.selected(&rows, |key| self.copies.get(key).map(Entry), &self.budget) {
                Err(error) if !error.is_limit() => return Ok(true),
                other => other?,
            };
        let mut has_all = true;
        for column in &sort.columns {
            if let Column::Get(pattern) = *column {
                has_all &= self.touch_named(pattern, sort.database, &selected)?;
            }
        }
        Ok(has_all)
    }

    /// The same for the keys that one pattern makes of these elements.
    fn touch_named(
        &mut self,
        pattern: Pattern<'_>,
        database: Database,
        elements: &[&[u8]],
    ) -> Result<bool, Reply> {
        let wanted = if pattern.field.is_some() { Need::Whole } else { Need::Value };
        let mut has_all = true;
        for (position, element) in elements.iter().enumerate() {
            if position % AWAITED_MAX == 0 && self.can_wait() {
                let next = elements[position..].iter().take(AWAITED_MAX);
                let keys: Vec<_> = next.filter_map(|it| pattern.key(database, it)).collect();
                self.await_keys(keys.iter().map(|key| &**key), (wanted, wanted));
                self.pass.refusal.clone().map_or(Ok(()), Err)?;
            }
            let key = pattern.key(database, element);
            self.budget.search(key.as_deref().unwrap_or_default())?;
            let Some(key) = key else { continue };
            self.touch(&key, wanted);
            if let Some(need) = self.lack(&key, pattern) {
                self.ask(Question::Key(key.into(), need));
                has_all = false;
            }
            self.check_size()?;
        }
        Ok(has_all)
    }

    /// What a pattern needs of a key, if less than that was fetched.
    fn lack(&self, key: &[u8], pattern: Pattern<'_>) -> Option<Need> {
        let kind = self.copies.original(key)?.value().collection().map(|it| it.kind());
        match (kind, pattern.field) {
            (None, None) => (self.known.get(key)?.need < Need::Value).then_some(Need::Value),
            (Some(Kind::String), None) | (Some(Kind::Hash), Some(_)) => {
                self.is_remote(key).then_some(Need::Whole)
            }
            _ => None,
        }
    }
}
