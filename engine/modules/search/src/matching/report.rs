//! Describes a plan for FT.PROFILE, and a score for EXPLAINSCORE, as Redis does.

use super::check::{Check, Needs};
use super::plan::{Kind, Part};
use super::scores::Scoring;
use dovetail_config::Scorer;
use dovetail_resp::Reply;
use dovetail_seam::index::Condition;

/// The steps for formatting a line of an explanation.
const REASON_STEPS: u64 = 150;

/// Writes the tree of `part`. If `is_limited` is set, a union shows only the number of its parts.
pub(super) fn plan(part: &Part, is_limited: bool, reply: &mut Reply<'_>) {
    let counter = part.counter;
    let (name, parts): (_, &[Part]) = match &part.kind {
        Kind::All => ("WILDCARD", &[]),
        Kind::Missing(_) => ("MISSING", &[]),
        Kind::Field { condition, .. } => match condition {
            Condition::Range(..) => ("NUMERIC", &[]),
            Condition::Near { .. } => ("VECTOR", &[]),
            _ => ("GEO", &[]),
        },
        Kind::Or(any) if any.parts.is_empty() => ("EMPTY", &[]),
        Kind::Or(any) => ("UNION", &any.parts),
        Kind::And(all) => ("INTERSECT", &all.parts),
        Kind::Word { term, .. } => {
            let name = if term.field.is_some() { "TAG" } else { "TEXT" };
            begin_profile(name, counter, 2, reply);
            reply.simple("Term");
            reply.bulk(&term.text);
            reply.simple("Size");
            reply.unsigned(term.documents);
            return;
        }
        Kind::Not(inner) => return parent("NOT", counter, inner, is_limited, reply),
        Kind::Optional(inner) => return parent("OPTIONAL", counter, inner, is_limited, reply),
    };

    let count = parts.len();
    if count == 0 {
        begin_profile(name, counter, 0, reply);
        return;
    }

    begin_profile(name, counter, 1, reply);
    reply.simple("Child iterators");
    if is_limited && name == "UNION" {
        reply.simple(&format!("The number of iterators in the union is {count}"));
        return;
    }
    reply.array(count);
    for child in parts {
        plan(child, is_limited, reply);
    }
}

/// Writes a node of the tree that has the single child `inner`.
pub(super) fn parent(
    name: &str,
    counter: u64,
    inner: &Part,
    is_limited: bool,
    reply: &mut Reply<'_>,
) {
    begin_profile(name, counter, 1, reply);
    reply.simple("Child iterator");
    plan(inner, is_limited, reply);
}

/// Begins a map of FT.PROFILE with `Type` and `Counter`. The caller adds `pairs` more pairs.
pub(crate) fn begin_profile(name: &str, counter: u64, pairs: usize, reply: &mut Reply<'_>) {
    reply.map(2 + pairs);
    for text in ["Type", name, "Counter"] {
        reply.simple(text);
    }
    reply.unsigned(counter);
}

/// A line of an explanation, with the lines that explain it in turn.
struct Reason(String, Vec<Self>);

impl Reason {
    fn reply(&self, reply: &mut Reply<'_>) {
        let Self(text, children) = self;
        if children.is_empty() {
            reply.simple(text);
            return;
        }
        reply.array(2);
        reply.simple(text);
        reply.array(children.len());
        for child in children {
            child.reply(reply);
        }
    }
}

/// Writes the reply of EXPLAINSCORE for the document of `check`.
pub(super) fn score(check: &mut Check<'_>, plan: &mut Part, reply: &mut Reply<'_>) {
    let scoring = check.scoring;
    let Some(document) = check.index.document(check.doc) else {
        reply.null();
        return;
    };

    check.damping = scoring.damping(document.length);
    let terms = score_of(check, plan).unwrap_or(0.0);
    let document_score = document.score;
    let slop = check.slop;
    let product = format!("{terms:.2} * document score {document_score:.2}");

    let text = match scoring.scorer {
        Scorer::Standard | Scorer::Normalized | Scorer::Tanh => {
            format!("Final BM25 : words BM25 {product}")
        }
        Scorer::Bm25 => format!("Final BM25 : words BM25 {product} / slop {slop}"),
        Scorer::TfIdf | Scorer::TfIdfByLength => {
            let norm = scoring.norm(&document);
            format!("Final TFIDF : words TFIDF {product} / norm {norm} / slop {slop}")
        }
        Scorer::DisMax => {
            let reason = reason(check, plan, document.length);
            return reason.unwrap_or_else(irrelevant).reply(reply);
        }
        Scorer::DocScore => {
            return reply.simple(&format!("Document's score is {document_score:.2}"));
        }
        Scorer::Hamming => {
            let Some(bits) = scoring.different_bits(&document) else {
                return reply.simple("Payloads provided to scorer vary in length");
            };
            let length = scoring.payload.len();
            let score = scoring.total(0.0, 1, &document);
            return reply.simple(&format!(
                "String length is {length}. Bit count is {bits}. Result is (1 / count + 1) = {score:.2}"
            ));
        }
    };

    let inner = reason(check, plan, document.length).unwrap_or_else(irrelevant);
    Reason(text, vec![inner]).reply(reply);
}

fn irrelevant() -> Reason {
    Reason("Irrelevant token -> score is 0".to_owned(), Vec::new())
}

/// The score of the document in `part`; `None` if it does not match.
fn score_of(check: &mut Check<'_>, part: &mut Part) -> Option<f64> {
    // The document need not be among the candidates of this part, so no check may be skipped.
    let is_candidate = false;
    check.part(part, is_candidate, Needs::SCORE)
}

/// Explains the score of `part` in a document of this `length`; `None` if it does not match.
fn reason(check: &mut Check<'_>, part: &mut Part, length: u32) -> Option<Reason> {
    let score = score_of(check, part)?;
    check.spend(REASON_STEPS)?;
    let scorer = check.scoring.scorer;
    let weight = part.weight;

    let mut reasons_max = usize::MAX;
    let parts = match &mut part.kind {
        Kind::And(all) => &mut all.parts[..],
        Kind::Or(any) => {
            reasons_max = if any.is_one_pattern { 1 } else { usize::MAX };
            &mut any.parts[..]
        }
        Kind::Optional(inner) => {
            return reason(check, inner, length).or_else(|| Some(irrelevant()));
        }
        _ if score == 0.0 => return Some(irrelevant()),
        leaf => {
            let (token, idf, frequency) = match leaf {
                Kind::Word { term, idf, .. } => {
                    let needs_positions = false;
                    let found = check.occurrences(term, needs_positions)?;
                    (&term.text[..], *idf, found.frequency)
                }
                _ => (&b"*"[..], 1.0, 1),
            };
            let text = term_formula(check.scoring, token, score, weight, idf, frequency, length);
            return Some(Reason(text, Vec::new()));
        }
    };

    let sum = if weight == 0.0 { 0.0 } else { score / weight };
    let text = match scorer {
        Scorer::DisMax => format!("{score:.2} = Weight {weight:.2} * children DISMAX {sum:.2}"),
        Scorer::TfIdf | Scorer::TfIdfByLength => {
            format!("(Weight {weight:.2} * total children TFIDF {sum:.2})")
        }
        _ => format!("(Weight {weight:.2} * children BM25 {sum:.2})"),
    };
    let reasons = parts
        .iter_mut()
        .filter_map(|child| reason(check, child, length));
    Some(Reason(text, reasons.take(reasons_max).collect()))
}

/// The formula by which `token`, with the frequency `f` in a document of this `length`, has got its
/// `score`.
fn term_formula(
    scoring: &Scoring,
    token: &[u8],
    score: f64,
    weight: f64,
    idf: f64,
    f: u32,
    length: u32,
) -> String {
    let mean = scoring.mean_length;
    let token = String::from_utf8_lossy(token).replace(['\r', '\n'], " ");
    match scoring.scorer {
        Scorer::DisMax => format!("DISMAX {score:.2} = Weight {weight:.2} * Frequency {f}"),
        Scorer::TfIdf | Scorer::TfIdfByLength => {
            format!("(TFIDF {score:.2} = Weight {weight:.2} * TF {f} * IDF {idf:.2})")
        }
        Scorer::Bm25 => format!(
            "({score:.2} = Weight {weight:.2} * IDF {idf:.2} * F {f} / (F {f} + k1 1.2 * (1 - b 0.5 + b 0.5 * Average Len {mean:.2})))"
        ),
        _ => format!(
            "{token}: ({score:.2} = Weight {weight:.2} * IDF {idf:.2} * (F {f}.00 * (k1 1.2 + 1)) / (F {f}.00 + k1 1.2 * \
             (1 - b 0.5 + b 0.5 * Doc Len {length} / Average Doc Len {mean:.2})))"
        ),
    }
}

/// Adds the terms and tags of `part` by which the document of `check` matches.
pub(super) fn terms(check: &mut Check<'_>, part: &mut Part, found: &mut Vec<Vec<u8>>) {
    if check.part(part, false, Needs::default()).is_none() {
        return;
    }
    let parts = match &mut part.kind {
        Kind::And(all) => &mut all.parts[..],
        Kind::Or(any) => &mut any.parts[..],
        Kind::Optional(inner) => return terms(check, inner, found),
        Kind::Word { term, .. } => return found.push(term.text.clone()),
        _ => return,
    };
    parts
        .iter_mut()
        .for_each(|child| terms(check, child, found));
}
