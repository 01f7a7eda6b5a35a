//! The clauses of the contract in its order, and then the methods that only some kinds have.

use super::fixture::{DOCS, Fixture, Recall};
use super::model::{OwnedValue, selects};
use dovetail_seam::index::{
    Compression, Condition, Direction, DocId, DocSet, IndexType, Kind, Nearest, Occurrences,
    Pattern, Progress, Relation, Steps, TextFields,
};
use dovetail_tests::setup::by_depth;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};

type Backend = &'static IndexType;

pub fn each_change_is_visible_to_the_next_call(backend: Backend) {
    let mut fixture = Fixture::new(backend, 0);
    for _ in 0..by_depth(DOCS / 8, 2 * DOCS) {
        let doc = fixture.change(30);
        for condition in [fixture.condition(), fixture.condition()] {
            assert_eq!(
                fixture.index.matches(doc, &condition),
                fixture.meets(doc, &condition),
                "{condition:?}"
            );
        }
    }
    fixture.index.check();
    assert!(fixture.index.sizes().records >= fixture.docs.len() as u64);
    fixture
        .docs
        .keys()
        .for_each(|&doc| fixture.index.remove(doc));
    fixture.index.check();
    let sizes = fixture.index.sizes();
    assert_eq!((sizes.terms, sizes.records), (0, 0));
}

pub fn searches_find_what_the_model_finds(backend: Backend) {
    let mut fixture = Fixture::new(backend, 0);
    let mut recall = Recall::default();
    // The index grows, becomes almost empty, and grows again.
    for (rounds, removals) in [(40, 0), (60, 100), (20, 20)] {
        for _ in 0..rounds {
            let condition = fixture.condition();
            let found = fixture.find(false, &condition);
            let expected = fixture.expected(&condition);
            assert!(found.is_subset(&expected), "{condition:?}");
            recall.count(backend, found.len(), expected.len());
            for _ in 0..by_depth(10, 200) {
                fixture.change(removals);
            }
        }
        fixture.index.check();
    }
    recall.assert_high();
}

pub fn a_search_finds_all_that_has_not_changed_since_it_began(backend: Backend) {
    let mut fixture = Fixture::after(backend, by_depth(DOCS / 4, 2 * DOCS));
    let mut recall = Recall::default();
    for _ in 0..by_depth(15, 80) {
        let condition = fixture.condition();
        let found = fixture.find(true, &condition) - &fixture.changed;
        let expected = fixture.expected(&condition) - &fixture.changed;
        assert!(found.is_subset(&expected), "{condition:?}");
        recall.count(backend, found.len(), expected.len());
    }
    fixture.index.check();
    recall.assert_high();
}

pub fn few_steps_do_a_small_part_of_a_search_or_of_freeing(backend: Backend) {
    let mut fixture = Fixture::new(backend, 0);
    let common = OwnedValue::Term(String::new(), 0, u32::MAX, 1);
    for doc in 0..DOCS {
        let mut values = fixture.random.values(backend.kind);
        values.extend([common.clone(), OwnedValue::Tag(String::new())]);
        fixture.put(doc, values);
    }
    let nearly_all = match fixture.condition() {
        Condition::Term(_) => Condition::Term(Vec::new()),
        Condition::Range(..) => Condition::Range(Bound::Unbounded, Bound::Unbounded),
        Condition::Circle(centre, _) => Condition::Circle(centre, 3e7),
        Condition::Shape(_, shape) => Condition::Shape(Relation::Disjoint, shape),
        Condition::Near {
            vector, epsilon, ..
        } => Condition::Near {
            vector,
            radius: 1e9,
            epsilon,
        },
    };
    let mut found = DocSet::new();
    let mut steps = Steps(50);
    let progress = fixture
        .index
        .find(&nearly_all, &mut None, &mut steps, &mut found);
    assert_eq!((progress, steps), (Progress::More, Steps(0)));
    assert!(found.len() < u64::from(DOCS) / 4);
    assert!(fixture.index.estimate(&nearly_all) > u64::from(DOCS) / 2);

    let is_done = |_: &u32| fixture.index.drain(&mut Steps(1)) == Progress::Done;
    let calls = (1..1_000_000).find(is_done);
    assert!(calls > Some(1), "{calls:?}");
}

pub fn the_seed_changes_no_result(backend: Backend) {
    let [one, other] = [1, 2].map(|seed| {
        let mut fixture = Fixture::new(backend, seed);
        let mut results = Vec::new();
        for _ in 0..by_depth(8, 40) {
            (0..50).for_each(|_| _ = fixture.change(20));
            let condition = fixture.condition();
            let pattern = fixture.random.pattern();
            let found: Vec<DocId> = fixture.find(true, &condition).iter().collect();
            results.push((
                found,
                fixture.index.estimate(&condition),
                terms(&mut fixture, true, &pattern),
            ));
        }
        results
    });
    assert!(one == other);
}

pub fn values_and_conditions_of_other_kinds_are_ignored(backend: Backend) {
    let mut fixture = Fixture::after(backend, 500);
    let own = std::mem::discriminant(&fixture.condition());
    let records = fixture.index.sizes().records;
    let kinds = [
        Kind::Text,
        Kind::Tag,
        Kind::Number,
        Kind::Geo,
        Kind::Shape,
        Kind::Vector,
    ];
    for (kind, doc) in kinds
        .into_iter()
        .zip(DOCS + 1..)
        .filter(|&(kind, _)| kind != backend.kind)
    {
        let values = fixture.random.values(kind);
        fixture.put(doc, values);
        assert_eq!(fixture.index.sizes().records, records);
        let condition = fixture.random.condition(kind);
        if std::mem::discriminant(&condition) != own {
            assert!(fixture.find(false, &condition).is_empty());
            assert!(
                !fixture
                    .docs
                    .keys()
                    .any(|&doc| fixture.index.matches(doc, &condition))
            );
        }
        assert_eq!(fixture.index.occurrences(doc, 0, None), None);
        assert_eq!(fixture.index.distance(doc, &fixture.random.vector()), None);
        fixture.index.check();
        fixture.index.remove(doc);
    }
    fixture.index.check();
}

/// The terms that `pattern` selects, each with its number and the number of its documents.
fn terms(fixture: &mut Fixture, has_changes: bool, pattern: &Pattern) -> Vec<(String, u32, u64)> {
    let mut terms = Vec::new();
    fixture.search(has_changes, |index, from, steps| {
        index.terms(pattern, from, steps, &mut |term| {
            terms.push((
                String::from_utf8(term.text.into()).unwrap(),
                term.id,
                term.documents,
            ));
            ControlFlow::Continue(())
        })
    });
    terms
}

/// The terms of the model that `pattern` selects, and their documents but those in `without`.
fn expected_terms<'r>(
    fixture: &'r Fixture,
    pattern: &Pattern,
    without: &DocSet,
) -> BTreeMap<&'r str, BTreeSet<DocId>> {
    let mut terms: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (&doc, values) in fixture
        .docs
        .iter()
        .filter(|(doc, _)| !without.contains(**doc))
    {
        for term in values.iter().filter_map(OwnedValue::term) {
            terms.entry(term).or_default().insert(doc);
        }
    }
    terms.retain(|term, _| selects(pattern, term));
    terms
}

pub fn patterns_select_their_terms_in_order(backend: Backend) {
    let mut fixture = Fixture::after(
        backend,
        if backend.kind == Kind::Text {
            400
        } else {
            2000
        },
    );
    let all = Pattern::Prefix(Vec::new());
    assert_eq!(
        fixture.index.sizes().terms,
        terms(&mut fixture, false, &all).len() as u64
    );
    for has_changes in (0..by_depth(30, 150)).map(|round| round % 8 == 0) {
        let pattern = fixture.random.pattern();
        let found = terms(&mut fixture, has_changes, &pattern);
        assert!(found.is_sorted_by(|a, b| a.0 < b.0));
        assert!(
            found.iter().all(|(term, ..)| selects(&pattern, term)),
            "{pattern:?}"
        );
        let found: BTreeMap<&str, u64> = found
            .iter()
            .map(|(term, _, docs)| (&term[..], *docs))
            .collect();
        let expected = expected_terms(&fixture, &pattern, &fixture.changed);
        assert!(has_changes || found.len() == expected.len(), "{pattern:?}");
        for (term, docs) in expected {
            let count = found.get(term).copied();
            assert!(
                count == Some(docs.len() as u64) || has_changes && count.is_some(),
                "{pattern:?} {term:?}"
            );
        }
    }
    for (steps, answer, end) in [
        (Steps::ALL, ControlFlow::Break(()), Progress::Done),
        (Steps(1), ControlFlow::Continue(()), Progress::More),
    ] {
        let mut visits = 0;
        let progress = fixture
            .index
            .terms(&all, &mut None, &mut { steps }, &mut |_| {
                visits += 1;
                answer
            });
        assert_eq!((progress, visits), (end, 1));
    }
}

pub fn occurrences_are_those_of_the_document(backend: Backend) {
    let mut fixture = Fixture::after(backend, by_depth(DOCS / 4, 2 * DOCS));
    let all = terms(&mut fixture, false, &Pattern::Prefix(Vec::new()));
    let ids: BTreeMap<&str, u32> = all.iter().map(|(term, id, _)| (&term[..], *id)).collect();
    for (&doc, values) in &fixture.docs {
        let other = &all[doc as usize % all.len()].0[..];
        for term in values.iter().filter_map(OwnedValue::term).chain([other]) {
            let mut expected = None;
            let mut expected_positions = vec![0];
            for value in values.iter().filter(|value| value.term() == Some(term)) {
                let sum = expected.get_or_insert(Occurrences {
                    frequency: 0,
                    fields: 0,
                });
                if let OwnedValue::Term(_, field, position, weight) = *value {
                    sum.frequency += weight;
                    sum.fields |= 1 << field;
                    expected_positions.push(position);
                } else {
                    sum.frequency = 1;
                    sum.fields = TextFields::MAX;
                }
            }
            let mut positions = vec![0];
            let found = fixture
                .index
                .occurrences(doc, ids[term], Some(&mut positions));
            assert_eq!((found, positions), (expected, expected_positions));
            assert_eq!(fixture.index.occurrences(doc, ids[term], None), expected);
        }
    }
}

pub fn the_nearest_documents_come_first(backend: Backend) {
    let mut fixture = Fixture::after(backend, by_depth(DOCS / 3, DOCS));
    let mut recall = Recall::default();
    for has_changes in (0..by_depth(40, 100)).map(|round| round % 4 == 0) {
        let vector = &fixture.random.vector();
        let count = fixture.random.pick(&[0, 1, 10, 50]);
        let allowed = fixture.random.pick(&[0, 0, 20, 3000]);
        let among: DocSet = (0..allowed).map(|_| fixture.any_doc()).collect();
        let among = (allowed > 0).then_some(&among);
        let search = Nearest {
            vector,
            count,
            effort: None,
            among,
        };
        let mut found = Vec::new();
        fixture.search(has_changes, |index, from, steps| {
            index.nearest(search, from, steps, &mut found)
        });

        let is_allowed = |doc| among.is_none_or(|among| among.contains(doc));
        let distance = |doc: &DocId| {
            let distances = fixture.docs[doc]
                .iter()
                .filter_map(|value| value.distance(vector));
            distances.fold(f64::INFINITY, f64::min)
        };
        let docs: DocSet = found.iter().map(|&(doc, _)| doc).collect();
        assert!(docs.len() == found.len() as u64 && docs.iter().all(is_allowed));
        assert!(found.len() <= count && found.is_sorted_by_key(|&(_, distance)| distance));
        for (doc, given) in found
            .iter()
            .filter(|(doc, _)| !fixture.changed.contains(*doc))
        {
            assert_eq!(
                [Some(*given), fixture.index.distance(*doc, vector)],
                [Some(distance(doc)); 2]
            );
        }
        // A document that has stayed the same is missing only if the others are at least as near.
        let stayed = fixture
            .docs
            .keys()
            .filter(|&&doc| is_allowed(doc) && !fixture.changed.contains(doc));
        let mut best: Vec<f64> = stayed.map(distance).collect();
        best.sort_by(f64::total_cmp);
        best.truncate(count);
        assert!(has_changes || found.len() == best.len());
        let good = found
            .iter()
            .filter(|(_, distance)| Some(distance) <= best.last());
        recall.count(
            backend,
            good.take(best.len()).count() as u64,
            best.len() as u64,
        );
    }
    recall.assert_high();
}

pub fn a_lossy_index_gives_lower_bounds_and_leaves_out_nothing_that_may_be_near(backend: Backend) {
    assert!(
        !Fixture::new(backend, 0).index.is_lossy(),
        "it was not allowed to be"
    );
    let compression = Compression {
        name: "SQ8",
        reduce: None,
        training_threshold: None,
    };
    let mut fixture = Fixture::with_compression(backend, 0, Some(compression));
    (0..by_depth(DOCS / 3, DOCS)).for_each(|_| _ = fixture.change(10));
    let mut recall = Recall::default();
    for _ in 0..by_depth(15, 30) {
        let vector = &fixture.random.vector();
        let search = Nearest {
            vector,
            count: 10,
            effort: None,
            among: None,
        };
        let mut found = Vec::new();
        fixture.search(false, |index, from, steps| {
            index.nearest(search, from, steps, &mut found)
        });
        let distance = |doc: &DocId| {
            let distances = fixture.docs[doc]
                .iter()
                .filter_map(|it| it.distance(vector));
            distances.fold(f64::INFINITY, f64::min)
        };
        assert!(
            found.is_sorted_by_key(|it| it.1) && found.iter().all(|it| it.1 <= distance(&it.0))
        );
        let is_below = |doc| {
            fixture
                .index
                .max_distance(doc, vector)
                .is_some_and(|it| it < distance(&doc))
        };
        assert!(!found.iter().any(|it| is_below(it.0)));
        let mut all: Vec<f64> = fixture.docs.keys().map(distance).collect();
        all.sort_by(f64::total_cmp);
        let good = found.iter().filter(|it| distance(&it.0) <= all[9]);
        recall.count(backend, good.take(10).count() as u64, 10);

        let condition = fixture.condition();
        let expected = fixture.expected(&condition);
        assert!(
            expected
                .iter()
                .all(|doc| fixture.index.matches(doc, &condition))
        );
        let found = fixture.find(false, &condition);
        recall.count(backend, found.intersection_len(&expected), expected.len());
    }
    recall.assert_high();
}

pub fn numbers_come_in_order(backend: Backend) {
    let fixture = Fixture::after(backend, by_depth(DOCS / 8, DOCS));
    for (direction, sign) in [(Direction::Ascending, 1.0), (Direction::Descending, -1.0)] {
        let Some(numbers) = fixture.index.numbers(direction) else {
            continue;
        };
        let numbers: Vec<_> = numbers.collect();

        assert!(numbers.is_sorted_by_key(|(number, _)| sign * number));
        assert_eq!(numbers.len() as u64, fixture.index.sizes().records);
        for (number, doc) in numbers {
            let exactly = Bound::Included(number);
            assert!(fixture.meets(doc, &Condition::Range(exactly, exactly)));
        }
    }
}
