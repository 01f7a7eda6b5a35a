//! Tests of the limits on the stack, the time and the memory that a path may use.

use std::ops::ControlFlow;

use super::json;
use crate::path::{Path, PathBudget, PathError, Value};
use dovetail_command::budget::{Budget, Limits, OverBudget};

const STEPS: &str = OverBudget::Steps.text();
const MEMORY: &str = OverBudget::Memory.text();
const LIMITS: Limits = Limits {
    steps: 2_500_000,
    memory: 8 << 20,
};

/// Returns the number of values that `path` yields, or the limit that it exceeds.
fn count(document: &Value, path: &str) -> Result<usize, &'static str> {
    count_within(&PathBudget::new(Budget::new(LIMITS)), document, path)
}

fn count_within(budget: &PathBudget, document: &Value, path: &str) -> Result<usize, &'static str> {
    let counted = Path::parse(path).and_then(|path| {
        if path.is_computed() {
            return Ok(path.compute(document, budget)?.len());
        }
        let mut count = 0;
        path.select_in(document, budget, &mut |_, _| {
            count += 1;
            ControlFlow::Continue(())
        })?;
        Ok(count)
    });
    counted.map_err(|error| match error {
        PathError::Limit(limit) => limit,
        PathError::OverBudget(over) => over.text(),
        other => panic!("{other}"),
    })
}

/// Returns `null` inside `depth` arrays.
fn nested(depth: usize) -> Value {
    (0..depth).fold(Value::Null, |inner, _| Value::Array(vec![inner]))
}

#[test]
fn each_kind_of_nesting_is_limited() {
    for (open, close) in [
        ("(", ")"),
        ("!", ""),
        ("-", ""),
        ("abs(", ")"),
        ("[", "]"),
        ("{'a':", "}"),
    ] {
        let path = |depth| format!("$[?{}null{} == 1]", open.repeat(depth), close.repeat(depth));
        let too_deep = Some(PathError::Limit("is nested more than 64 levels deep"));
        assert_ne!(Path::parse(&path(63)).err(), too_deep, "{open}");
        assert_eq!(Path::parse(&path(64)).err(), too_deep, "{open}");
    }
}

#[test]
fn long_chains_need_no_deep_stack() {
    let document = json("[1]");
    for link in [" + 1", ".abs()", " && @"] {
        assert_eq!(
            count(&document, &format!("$[?@{} > 0]", link.repeat(20_000))),
            Ok(1),
            "{link}"
        );
    }
    assert_eq!(
        count(&document, &format!("${}", ".*".repeat(100_000))),
        Ok(0)
    );
    assert_eq!(
        count(&document, &format!("${}", ".*".repeat(140_000))),
        Err("is longer than 256 KB")
    );
}

#[test]
fn filters_that_start_again_at_the_root_cannot_descend_forever() {
    let path = |levels| {
        let filter = format!("${}[?", "[*]".repeat(120));
        format!("{}@{}", filter.repeat(levels), "]".repeat(levels))
    };
    assert_eq!(count(&nested(127), &path(2)), Ok(1));
    assert_eq!(
        count(&nested(127), &path(3)),
        Err("has filters that descend too deep into this document")
    );
}

#[test]
fn matches_and_steps_cannot_multiply_without_limit() {
    let doubling = format!("${}", "[*,*]".repeat(21));
    assert_eq!(count(&nested(22), &doubling), Err(MEMORY));
    assert_eq!(
        count(&nested(22), &format!("count({doubling})")),
        Err(MEMORY)
    );
    assert_eq!(count(&nested(22), &format!("{doubling}.none")), Err(STEPS));
}

#[test]
fn a_lookup_counts_with_the_children_that_it_may_pass() {
    let path = format!("$[{}0]", "0,".repeat(30_000));
    assert_eq!(
        count(&Value::Array(vec![Value::Null; 100]), &path),
        Ok(30_001)
    );
    assert_eq!(
        count(&Value::Array(vec![Value::Null; 2000]), &path),
        Err(STEPS)
    );
}

#[test]
fn computed_values_count_with_their_size() {
    let document = Value::String(vec![b'a'; 1 << 20]);
    assert_eq!(
        count(&document, &format!("concat(${})", ",$".repeat(3))),
        Ok(1)
    );
    assert_eq!(
        count(&document, &format!("concat(${})", ",$".repeat(99))),
        Err(MEMORY)
    );
    assert_eq!(
        count(&document, &format!("append([]{})", ",$".repeat(99))),
        Err(MEMORY)
    );
}

#[test]
fn the_limits_grow_with_the_document() {
    assert_eq!(
        count(&Value::Array(vec![Value::Null; 600_000]), "$[*]"),
        Ok(600_000)
    );
    let texts = Value::Array(vec![Value::String(vec![b'a'; 100_000]); 20]);
    assert_eq!(count(&texts, "$[?search(@, 'a')]"), Ok(20));
}

#[test]
fn all_paths_of_a_command_share_its_budget_and_each_document_counts_once() {
    let budget = PathBudget::new(Budget::new(Limits {
        steps: 0,
        memory: 0,
    }));
    let document = Value::Array(vec![Value::Null; 100]);
    let passes = || {
        (0..1000)
            .take_while(|_| count_within(&budget, &document, "$[*]").is_ok())
            .count()
    };
    assert!((2..20).contains(&passes()));
    budget.set_document(1);
    assert!((2..20).contains(&passes()));
    budget.set_document(0);
    assert_eq!(passes(), 0);
}

#[test]
fn a_filter_frees_its_values_after_each_test() {
    let document = Value::Array(vec![Value::Null; 1000]);
    let limits = Limits {
        memory: 0,
        ..Limits::NONE
    };
    let budget = PathBudget::new(Budget::new(limits));
    assert_eq!(count_within(&budget, &document, "$[?@ in $]"), Ok(1000));
}

#[test]
fn patterns_count_with_their_size() {
    // In this text, nearly every byte leads to a new state of the automaton.
    let digits: String = (0..10_000)
        .map(|number| format!("{number:b}"))
        .collect::<Vec<_>>()
        .concat();
    let document = Value::Array(vec![Value::String(digits.into_bytes())]);
    assert_eq!(
        count(&document, "$[?search(@, '1[01]{1000}b')]"),
        Err(STEPS)
    );
    let too_large = Err("uses a regular expression that is too large");
    assert_eq!(
        count(&document, "$[?search(@, '(a{1000}){1000}')]"),
        too_large
    );
    assert_eq!(
        count(
            &document,
            &format!("$[?search(@, '{}')]", "a".repeat(17_000))
        ),
        too_large
    );
}

#[test]
fn an_ordinary_pattern_can_search_many_texts() {
    let texts = [
        "ann@example.com",
        "no address",
        "",
        "d\u{e9}j\u{e0} vu",
        "a laptop bag",
        "LAPTOPS",
    ];
    let texts = texts.iter().cycle().take(6_000);
    let document = Value::Array(
        texts
            .map(|text| Value::String(text.as_bytes().to_vec()))
            .collect(),
    );
    for (pattern, matches) in [
        ("^[a-z0-9._%+-]{1,64}@[a-z0-9.-]{1,255}$", 1_000),
        (
            "(?i)laptop|notebook|tablet|phone|monitor|keyboard|mouse|camera",
            2_000,
        ),
        (r"\\b(laptop|vu)\\b", 2_000),
        ("^[a-z ]*$", 3_000),
        ("\u{e0} .u$", 1_000),
    ] {
        assert_eq!(
            count(&document, &format!("$[?@ =~ '{pattern}']")),
            Ok(matches),
            "{pattern}"
        );
    }
}
