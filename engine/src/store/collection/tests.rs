use proptest::prelude::*;

use super::*;

fn rows_of(collection: &Collection) -> Vec<Vec<u8>> {
    collection.range(0..collection.len()).map(<[u8]>::to_vec).collect()
}

fn numbered(count: u32) -> Collection {
    Collection::from_rows(Kind::List, (0..count).map(u32::to_be_bytes))
}

/// See [`Tree::check`](tree::Tree::check).
fn check(collection: &Collection) -> Option<(usize, usize)> {
    collection.root.clone().take().map(|tree| tree.check())
}

fn limits() -> impl Strategy<Value = TreeLimits> {
    (prop_oneof![3 => 4..80usize, 1 => 250..600usize], 3..7usize)
        .prop_map(|(leaf_bytes, children)| TreeLimits { leaf_bytes, children, fetch_bytes: 0 })
}

/// Few different bytes, so that rows share long prefixes.
fn row() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop_oneof![9 => Just(0), 1 => 0..3u8], 0..40)
}

proptest! {
    /// Also: clones keep their rows, and recorded edits give the same rows in a tree of any shape.
    #[test]
    fn edits_do_what_they_do_to_a_vector(
        steps in prop::collection::vec(
            (limits(), any::<usize>(), 0..40usize, prop::collection::vec(row(), 0..12)),
            1..60,
        ),
    ) {
        let (mut collection, mut garbage) = (numbered(0), Garbage::default());
        let (mut model, mut edits, mut clones) = (Vec::<Vec<u8>>::new(), Vec::new(), Vec::new());
        for (limits, rank, removed, rows) in steps {
            set_tree_limits(Some(limits));
            let rank = rank % (model.len() + 1);
            let end = model.len().min(rank + if removed % 3 == 0 { removed } else { removed % 2 });
            let mut editor = Editor::new(&mut collection, &mut garbage, Some(&mut edits));
            if let ([row], 1) = (&rows[..], end - rank) {
                editor.replace(rank, row);
            } else {
                editor.remove(rank..end);
                editor.insert_all(rank, &rows.iter().map(Vec::as_slice).collect::<Vec<_>>());
            }
            model.splice(rank..end, rows);
            check(&collection);
            prop_assert!(collection.range(0..model.len()).rev().eq(model.iter().rev()));
            if removed % 4 == 0 {
                clones.push((collection.clone(), model.clone()));
            }
        }
        set_tree_limits(None);
        let mut replayed = numbered(0);
        prop_assert!(Editor::new(&mut replayed, &mut garbage, None).replay(&edits).is_some());
        prop_assert_eq!(&replayed, &collection);
        clones.push((replayed, model));
        for (clone, model) in clones {
            prop_assert_eq!(rows_of(&clone), model);
        }
    }

    #[test]
    fn a_search_finds_what_a_binary_search_finds(
        limits in limits(),
        rows in prop::collection::btree_set(row(), 0..150),
        bounds in prop::collection::vec(row(), 20),
    ) {
        set_tree_limits(Some(limits));
        let (collection, rows) = (Collection::from_rows(Kind::Set, &rows), Vec::from_iter(&rows));
        for bound in bounds.iter().chain(rows.iter().copied()) {
            let rank = rows.partition_point(|row| *row < bound);
            let found = rows.get(rank).filter(|row| row.starts_with(bound));
            prop_assert_eq!(collection.rank_of(bound), rank);
            prop_assert_eq!(collection.find(bound), found.map(|row| (rank, &row[..])).ok_or(rank));
        }
    }

    #[test]
    fn any_bytes_can_be_replayed(edits in prop::collection::vec(any::<u8>(), 0..24)) {
        let mut collection = numbered(200);
        Editor::new(&mut collection, &mut Garbage::default(), None).replay(&edits);
        check(&collection);
    }
}

/// Empty rows reach the greatest count, and one behind a long row the greatest offset.
#[test]
fn a_collection_is_short_up_to_the_last_byte_and_again_when_it_shrinks() {
    let shapes: [&[usize]; 4] = [&[0; 256], &[255], &[254, 0], &[15; 16]];
    for lengths in shapes {
        let model = Vec::from_iter(lengths.iter().enumerate().map(|(n, &len)| vec![n as u8; len]));
        let (short, end) = (Collection::from_rows(Kind::List, &model), model.len());
        assert!(short.is_short(), "{lengths:?}");
        for added in [0, 5000] {
            let (mut rows, garbage) = (short.clone(), &mut Garbage::default());
            Editor::new(&mut rows, garbage, None).insert(end, &vec![7; added]);
            assert_eq!((rows.is_short(), rows.is_large()), (false, added > 0));
            assert_eq!(rows_of(&rows)[..end], model);
            Editor::new(&mut rows, garbage, None).remove(end..end + 1);
            assert!(rows.is_short(), "{lengths:?} after {added} bytes");
            assert_eq!((&rows, &rows_of(&rows)), (&short, &model));
            check(&rows);
        }
    }
}

/// The estimate of memory counts on leaves that are not nearly empty.
#[test]
fn leaves_are_merged_when_most_rows_are_removed() {
    let (mut collection, mut garbage) = (numbered(50_000), Garbage::default());
    let mut editor = Editor::new(&mut collection, &mut garbage, None);
    (0..1000).for_each(|rank| editor.remove(rank + 1..rank + 50));
    let (depth, leaves) = check(&collection).expect("rows are left");
    assert!(depth <= 2 && leaves <= 20, "{leaves} leaves at depth {depth} for 6 KB");
}

#[test]
fn a_long_row_is_not_copied_for_its_neighbours() {
    let (mut collection, mut garbage) = (numbered(10), Garbage::default());
    let mut editor = Editor::new(&mut collection, &mut garbage, None);
    editor.insert(5, &vec![7; 100_000]);
    let address = editor.row(5).as_ptr();
    editor.insert(6, b"after");
    editor.insert(5, b"before");
    editor.remove(0..6);
    assert_eq!(editor.row(0).as_ptr(), address);
}

/// Frees all that is due; returns the number of steps.
fn drain(garbage: &mut Garbage) -> usize {
    garbage.review();
    std::iter::repeat_with(|| garbage.drop_some(10)).take_while(|&count| count > 0).count()
}

#[test]
fn a_clone_counts_with_what_has_changed_and_is_freed_in_steps() {
    let (mut collection, mut garbage) = (numbered(100_000), Garbage::default());
    let (clone, whole) = (collection.clone(), collection.memory_bytes());
    Editor::new(&mut collection, &mut garbage, None).replace(0, b"new");
    assert_eq!(drain(&mut garbage), 0);
    assert!((1..2000).contains(&garbage.bytes()), "{garbage:?}");

    let mut editor = Editor::new(&mut collection, &mut garbage, None);
    (0..50_000).step_by(50).for_each(|rank| editor.replace(rank, b"new"));
    editor.remove(50_000..100_000);
    drain(&mut garbage);
    assert!((whole * 9 / 10..=whole).contains(&garbage.bytes()), "{garbage:?} of {whole}");
    assert_eq!(rows_of(&clone), rows_of(&numbered(100_000)));

    drop(clone);
    assert!(drain(&mut garbage) > 50);
    assert_eq!((garbage.bytes(), garbage.is_empty()), (0, true));
}

/// Freeing the newer version gives nothing back while a clone of the older one has its nodes.
#[test]
fn a_clone_counts_in_full_after_its_collection_was_changed_and_removed() {
    let (mut collection, mut garbage) = (numbered(100_000), Garbage::default());
    let (clone, whole) = (collection.clone(), collection.memory_bytes());
    Editor::new(&mut collection, &mut garbage, None).replace(0, b"new");
    garbage.removed(&collection);
    drop(collection);
    drain(&mut garbage);
    garbage.review();
    assert!((whole * 9 / 10..=whole).contains(&garbage.bytes()), "{garbage:?} of {whole}");
    drop(clone);
    drain(&mut garbage);
    assert_eq!((garbage.bytes(), garbage.is_empty()), (0, true));
}

/// Dense, sparse and adjacent ranks, across the borders of edits.
#[test]
fn rewriting_removes_the_same_rows_and_keeps_to_dense_ranks() {
    for (step, is_dense) in [(1, false), (2, true), (7, true), (100, false)] {
        let ranks = Vec::from_iter((3..1900).step_by(step));
        let [(each, edits), (rewritten, longer)] = [false, true].map(|rewrites| {
            let (mut rows, mut edits, garbage) =
                (numbered(2000), Vec::new(), &mut Garbage::default());
            let mut editor = Editor::new(&mut rows, garbage, Some(&mut edits));
            if rewrites {
                editor.rewrite_without(&ranks);
            } else {
                editor.remove_each(&ranks);
            }
            let mut replayed = numbered(2000);
            assert!(Editor::new(&mut replayed, garbage, None).replay(&edits).is_some());
            assert_eq!(rows_of(&replayed), rows_of(&rows), "step {step}");
            (rows_of(&rows), edits)
        });
        let kept = (0..2000_u32).filter(|&it| !ranks.contains(&(it as usize)));
        assert_eq!(each, Vec::from_iter(kept.map(u32::to_be_bytes)), "step {step}");
        assert_eq!(rewritten, each, "step {step}");
        assert_eq!(step > 1 && longer != edits, is_dense, "step {step}");
    }
}
