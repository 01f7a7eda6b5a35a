//! Tests of the query language. Unless a test says otherwise, the trees and errors are those of the real engine.

use super::*;
use crate::schema::Members;
use dovetail_command::Options;
use dovetail_command::budget::{Budget, Limits, OverBudget};
use dovetail_resp::OwnedArgs;

const LIMITS: Limits = Limits {
    steps: u64::MAX,
    memory: 32 << 20,
};

const SCHEMA: &str = "SCHEMA t TEXT u TEXT e TEXT INDEXEMPTY INDEXMISSING g TAG h TAG CASESENSITIVE INDEXEMPTY \
    n NUMERIC nn NUMERIC NOINDEX p GEO s GEOSHAPE FLAT v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 \
    w VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";

const PARAMETERS: &[(&[u8], &[u8])] = &[
    (b"b", b"aaaaaaaa"),
    (b"em", b""),
    (b"f", b"1.5"),
    (b"k", b"3"),
    (b"sh", b"POLYGON((0 0,0 1,1 1,0 0))"),
    (b"two", b"aa bb"),
    (b"x", b"Hello"),
];

fn schema() -> Schema {
    schema_of(SCHEMA)
}

fn schema_of(text: &str) -> Schema {
    let terms = OwnedArgs::from_argv(&text.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    let members = Members {
        types: dovetail_indexes::INDEXES.to_vec(),
        ..Members::default()
    };
    let mut schema = Schema::parse(b"i", &mut Options::from(&terms.args(), 0), &members).unwrap();
    schema.synonyms.add(b"g1", b"boy");
    schema.synonyms.add(b"G2", b"boy");
    schema
}

fn reading(schema: &Schema, dialect: u8, is_verbatim: bool) -> Reading<'_> {
    Reading {
        schema,
        dialect,
        parameters: PARAMETERS,
        language: Language::default(),
        has_unsplit_texts: false,
        is_verbatim,
        expander: Expander::All,
        keeps_stop_words: false,
        fields: TextFields::MAX,
        proximity: Proximity::default(),
    }
}

/// The tree in one line, or `-` and the error.
fn outcome(query: &[u8], reading: &Reading<'_>) -> String {
    let text = match parse(query, reading, &Budget::new(LIMITS)) {
        Ok(query) => explain(&query, reading.schema),
        Err(error) => format!("-{error}"),
    };
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The queries of a table, with their outcomes.
fn cases(table: &str) -> Vec<(String, String)> {
    let table = table.trim().replace("\n  ->", "  ->");
    let pairs = table.lines().map(|line| line.split_once("  ->  ").unwrap());
    pairs
        .map(|pair| (pair.0.to_owned(), pair.1.to_owned()))
        .collect()
}

fn check(dialect: u8, is_verbatim: bool, table: &str) {
    let schema = schema();
    let mut wrong = cases(table);
    wrong.retain_mut(|(query, expected)| {
        let found = outcome(query.as_bytes(), &reading(&schema, dialect, is_verbatim));
        std::mem::replace(expected, found) != *expected
    });
    assert_eq!(wrong, []);
}

#[test]
fn dialect_2_has_all_forms() {
    check(2, true, FORMS);
}

#[test]
fn errors_name_the_offset_and_the_last_word() {
    check(2, true, ERRORS);
}

#[test]
fn dialect_1_has_another_precedence() {
    check(1, true, DIALECT_1);
}

#[test]
fn words_are_joined_with_their_stems_and_synonyms() {
    check(2, false, EXPANSIONS);
}

#[test]
fn wrong_fields_are_errors_from_dialect_2_as_in_redis_8() {
    let table = "
aa @t|zz:bb  ->  -Unknown field at offset 6 near zz
@t:[1 2]  ->  -Expected a NUMERIC field at offset 0 near t
@g:aa  ->  -Expected a TEXT field at offset 0 near g
@g:(@n:[1 2])  ->  -Syntax error at offset 4 near n
@nn:[1 2]  ->  <empty>";
    check(2, true, table);
    check(1, true, "@zz:{a} @g:aa  ->  INTERSECT { <empty> @NULL:aa }");
}

#[test]
fn faults_of_the_real_parser_are_not_copied() {
    let table = "
(aa bb)=>{$slop:0} cc  ->  INTERSECT { INTERSECT { aa bb } => { $slop: 0; $inorder: false; } cc }
-info ismissing  ->  INTERSECT { NOT{ info } ismissing }
'aa bb'  ->  EXACT { aa bb }
@h:{Aa Bb}  ->  TAG:@h { Aa Bb }
@n:[-.5 .5]  ->  NUMERIC {-0.500000 <= @n <= 0.500000}";
    check(2, true, table);
}

#[test]
fn the_queries_of_frameworks_are_understood() {
    let schema = schema();
    for query in [
        r"(@g:{a\ b\-c} @n:[(0 +inf])=>[KNN 3 @v $b AS vector_distance]",
        "(@v:[VECTOR_RANGE $f $b]=>{$YIELD_DISTANCE_AS: vector_distance} (-@g:{x|y}))",
        "(~@t:(hello | world) AND @g:{a})=>[KNN 10 @w $b EF_RUNTIME $k AS vector_distance]",
        r#"((@t:(hel*) | @p:[1.0 2.0 10 km]) (-@t:"a b") @u:("x"))"#,
        "(@t:(a1 | b1) => { $weight: 2.0 } | @u:(a1 | b1))",
        "((@g:{a})| (-(@n:[1e-05 1e+20]))) (ismissing(@e))",
    ] {
        parse(
            query.as_bytes(),
            &reading(&schema, 2, false),
            &Budget::new(LIMITS),
        )
        .unwrap();
    }
}

#[test]
fn the_options_of_the_request_reach_words_and_intersections() {
    let schema = schema();
    let reading = Reading {
        keeps_stop_words: true,
        fields: 1,
        proximity: Proximity {
            slop: Some(2),
            is_in_order: true,
            is_phrase: false,
        },
        ..reading(&schema, 2, true)
    };
    assert_eq!(
        outcome(b"the (aa @u:bb)=>{$slop:5;$inorder:false}", &reading),
        "INTERSECT { @t:the INTERSECT { @t:aa @NULL:bb } => { $slop: 5; $inorder: true; } } \
         => { $slop: 2; $inorder: true; }"
    );
}

/// `first`, joined with `next` so many times, each time in new parentheses.
fn chain(first: &str, next: &str, count: usize) -> String {
    let open = "(".repeat(count * next.matches(')').count());
    format!("{open}{first}{}", next.repeat(count))
}

#[test]
fn a_chain_that_is_joined_two_at_a_time_is_one_group() {
    let schema = schema();
    for (dialect, first, next) in [
        (2, "@g:{a}", " | @g:{b})"),
        (2, "@g:{a}", " -@g:{b})"),
        (2, "@t:aa", " @t:bb)"),
        (2, "running", "|dogs)"),
        (1, "aa", "|bb)"),
        (1, "@n:[1 2]", " @n:[1 2])"),
    ] {
        let query = chain(first, next, 5000);
        let reading = reading(&schema, dialect, false);
        let query = parse(query.as_bytes(), &reading, &Budget::new(LIMITS)).unwrap();
        assert_eq!(query.root.parts().len(), 5001, "{next}");
    }
}

#[test]
fn a_chain_that_cannot_be_one_group_counts_as_nesting() {
    let schema = schema();
    let outcome = |query: &str| outcome(query.as_bytes(), &reading(&schema, 2, true));
    let mixed = |first: &str| chain(first, "|bb) cc)", 20);
    assert!(outcome(&mixed("aa")).starts_with("INTERSECT { UNION { INTERSECT {"));
    let inside = |inner: String| mixed(&format!("aa {inner}"));
    for query in [
        chain("aa", "|bb) cc)", 5000),
        chain("aa", "|bb)=>{$weight:2}", 5000),
        inside(inside(mixed("aa"))),
    ] {
        assert_eq!(outcome(&query), "-The query is nested too deeply");
    }
}

#[test]
fn deep_and_large_queries_are_refused() {
    let schema = schema();
    let large = vec![b'a'; 1 << 20];
    for dialect in [1, 2] {
        for operator in ["(aa ", "-", "~", "(aa|", "((aa|"] {
            let query = operator.repeat(1000);
            let found = outcome(query.as_bytes(), &reading(&schema, dialect, true));
            assert_eq!(found, "-The query is nested too deeply");
        }
    }
    let parameters = &[(&b"x"[..], &large[..])];
    let reading = Reading {
        parameters,
        ..reading(&schema, 2, true)
    };
    let query = format!("@h:{{{}a}}", "$x|".repeat(100));
    assert_eq!(
        outcome(query.as_bytes(), &reading),
        format!("-{}", OverBudget::Memory)
    );
}

#[test]
#[cfg(not(feature = "phonetic"))]
fn an_index_that_needs_another_build_answers_no_query_for_a_term() {
    let schema = schema_of("SCHEMA t TEXT PHONETIC dm:en g TAG");
    let reading = reading(&schema, 2, false);
    assert_eq!(outcome(b"@g:{a}", &reading), "TAG:@g { a }");
    assert_eq!(
        outcome(b"@g:{a} jon", &reading),
        "-PHONETIC needs a server that is built with `cargo build --release --features phonetic`"
    );
}

#[test]
#[cfg(not(feature = "chinese"))]
fn a_chinese_index_answers_no_query_for_a_term_without_the_feature() {
    let schema = schema_of("LANGUAGE chinese SCHEMA t TEXT");
    assert_eq!(
        outcome(b"-aa", &reading(&schema, 2, false)),
        "-The language chinese needs a server that is built with `cargo build --release --features chinese`"
    );
}

#[test]
fn no_query_with_a_piece_cut_out_panics() {
    let schema = schema();
    for (query, _) in [FORMS, ERRORS, DIALECT_1].into_iter().flat_map(cases) {
        let query = query.as_bytes();
        for (cut, dialect) in (0..query.len()).flat_map(|cut| [(cut, 1), (cut, 2)]) {
            for rest in [&query[cut + 1..], b"", b"\\", b"\xff"] {
                outcome(
                    &[&query[..cut], rest].concat(),
                    &reading(&schema, dialect, false),
                );
            }
        }
    }
}

const FORMS: &str = r#"
aa bb|cc dd  ->  UNION { INTERSECT { aa bb } INTERSECT { cc dd } }
aa* bb|cc  ->  UNION { INTERSECT { PREFIX{aa*} bb } cc }
(aa bb) cc (dd ee)  ->  INTERSECT { aa bb cc INTERSECT { dd ee } }
-aa bb  ->  INTERSECT { NOT{ aa } bb }
-aa|~bb  ->  UNION { NOT{ aa } OPTIONAL{ bb } }
@t:aa bb  ->  INTERSECT { @t:aa bb }
@t:aa|bb  ->  UNION { @t:aa bb }
@t|u:(aa bb) cc  ->  INTERSECT { @t|u:INTERSECT { @t|u:aa @t|u:bb } cc }
@t:aa bb*  ->  @t:INTERSECT { @t:aa @t:PREFIX{bb*} }
-aa $x  ->  NOT{ INTERSECT { aa hello } }
@t:(aa|bb)  ->  @t:UNION { @t:aa @t:bb }
@g:{a} | @h:{B}  ->  UNION { TAG:@g { a } TAG:@h { B } }
the aa|-the  ->  aa
the  ->  <empty>
((*))  ->  <WILDCARD>
"aa-bb the" "cc"  ->  INTERSECT { EXACT { aa bb the } EXACT { cc } }
"a\-b c"*|*$x|*aa*|%%Aa%%|w'a?*'  ->  UNION { PREFIX{a-b c*} SUFFIX{*hello} INFIX{*aa*} FUZZY{aa} WILDCARD{a?*} }
aa-1 1.5ab 12ab aa!bb,cc=dd<ee  ->  INTERSECT { aa INTERSECT { -1 1.5 } ab 12ab aa bb cc dd ee }
aa\ bb\-cc aa\bb _  ->  INTERSECT { aa bb-cc aa bb }
$x|$two  ->  UNION { hello aa bb }
@e:""  ->  @e:""
@t:$em @g:{$em}  ->  INTERSECT { @t:"" TAG:@g { "" } }
((aa|bb)|cc)|(dd|ee)  ->  UNION { aa bb cc UNION { dd ee } }
((@t:aa @t:bb) cc) dd  ->  INTERSECT { @t:aa @t:bb cc dd }
(((aa|bb)=>{$weight:2}|cc) dd)  ->  INTERSECT { UNION { UNION { aa bb } => { $weight: 2; } cc } dd }
@g:{aa the 1.50|"x-y"*|*$k|w'a*'}  ->  TAG:@g { aa the 1.50 PREFIX{x-y*} SUFFIX{*3} WILDCARD{a*} }
@h:{$x|""}  ->  TAG:@h { Hello "" }
@n:[(1,+inf] @n:[-$k] @n:[(-$k 1e+2]
  ->  INTERSECT { NUMERIC {1.000000 < @n <= inf} NUMERIC {-3.000000 <= @n <= -3.000000} NUMERIC {-3.000000 < @n <= 100.000000} }
@n>=-1.5 @n!=$k @n<inf
  ->  INTERSECT { NUMERIC {-1.500000 <= @n <= inf} NOT{ NUMERIC {3.000000 <= @n <= 3.000000} } NUMERIC {-inf <= @n < inf} }
@p:[-1.5 2 $k m]  ->  GEO p:{-1.500000,2.000000 --> 3.000000 m}
@s:[intersects $sh]  ->  GEOSHAPE{4 POLYGON((0 0,0 1,1 1,0 0))}
ISMISSING( @e )  ->  ISMISSING{e}
(aa bb)=>{$WEIGHT:$f;$slop:1;$inorder:true;}  ->  INTERSECT { aa bb } => { $weight: 1.5; $slop: 1; $inorder: true; }
aa bb=>{$weight:2} cc*=>{$weight:0}
  ->  INTERSECT { aa INTERSECT { bb => {$weight: 2;} PREFIX{cc*} => { $weight: 0; } } }
-@g:{a}=>{$weight:2}  ->  NOT{ TAG:@g { a } => { $weight: 2; } }
(*)=>[knn $k @v $b]
  ->  VECTOR {K=3 nearest vectors in vector index associated with field @v, yields distance as `__v_score`}
@t:(aa bb)=>[KNN 3 @w $b EF_RUNTIME $k AS Dd]
  ->  VECTOR { @t:INTERSECT { @t:aa @t:bb } } => {K=3 nearest vectors in vector index associated with field @w, EF_RUNTIME = 3, yields distance as `Dd`}
the=>[KNN 3 @w $b]=>{$yield_distance_as:d}
  ->  VECTOR {K=3 nearest vectors in vector index associated with field @w, yields distance as `d`}
@w:[VECTOR_RANGE $f $b]=>{$epsilon:0.1;$YIELD_DISTANCE_AS: d}
  ->  VECTOR {Vectors that are within 1.5 distance radius in vector index associated with field @w, epsilon = 0.1, yields distance as `d`}
"#;

const ERRORS: &str = r#"
aa:bb  ->  -Syntax error at offset 2 near aa
aa@bb  ->  -Syntax error at offset 2 near bb
(aa  ->  -Syntax error at offset 1 near aa
aa||bb  ->  -Syntax error at offset 3 near aa
"aa  ->  -Syntax error at offset 1 near aa
* aa  ->  -Syntax error at offset 2 near aa
a**  ->  -Syntax error at offset 2 near a
%aa bb%  ->  -Syntax error at offset 4 near bb
@t:(aa @n:[1 2])  ->  -Syntax error at offset 7 near n
@g:{a-b}  ->  -Syntax error at offset 5 near a
@g:{aa bb*}  ->  -Syntax error at offset 7 near bb
@g:{a  ->  -Syntax error at offset 4 near a
@g|h:{a}  ->  -Syntax error at offset 5 near h
@g:{""}  ->  -Use `INDEXEMPTY` in field creation in order to index and query for empty strings
@t:""  ->  -Use `INDEXEMPTY` in field creation in order to index and query for empty strings
$zz  ->  -No such parameter `zz`
ismissing(@t)  ->  -'ismissing' requires field 't' to be defined with 'INDEXMISSING'
@n:[(1]  ->  -Syntax error at offset 6 near 1
@n:[1 2 3]  ->  -Syntax error at offset 9 near 3
@n:[$x 1]  ->  -Bad lower range: Hello
@n>$x  ->  -Invalid numeric value (Hello) for parameter `x`
@p:[1 2 3 xx]  ->  -Invalid GeoFilter unit
@p:[181 2 1 m]  ->  -Invalid GeoFilter lat/lon
@p:[1 2 0 m]  ->  -Invalid GeoFilter radius
@s:[foo $sh]  ->  -Syntax error: Expecting a geoshape predicate at offset 8
@s:[within $x]  ->  -Error querying geoshape index: unknown geometry type
aa=>{$weight:-1}  ->  -Invalid value (-1) for `weight`
aa=>{$foo:2}  ->  -Invalid attribute foo
aa=>{$weight:2 $slop:1}  ->  -Syntax error at offset 15 near slop
(*=>[KNN 3 @w $b])  ->  -Syntax error at offset 2 near >[
*=>[KNN 3 @w $b] aa  ->  -Syntax error at offset 17 near aa
*=>[FOO 3 @v $b]  ->  -Syntax error: Expecting Vector Similarity command at offset 4 near FOO
*=>[KNN -1 @v $b]  ->  -Syntax error at offset 8 near -1
*=>[KNN $f @v $b]  ->  -Invalid numeric value (1.5) for parameter `f`
*=>[KNN 3 @v $x]
  ->  -Error parsing vector similarity query: query vector blob size (5) does not match index's expected size (8).
*=>[KNN 3 @v $b AS n]  ->  -Property `n` already exists in schema
*=>[KNN 3 @w $b AS d EF_RUNTIME 5]  ->  -Syntax error at offset 21 near EF_RUNTIME
*=>[KNN 3 @w $b AS c]=>{$yield_distance_as:d}  ->  -Distance field was specified twice for vector query: c and d
*=>[KNN 3 @v $b EF_RUNTIME 5]  ->  -Error parsing vector similarity parameters: Invalid option
*=>[KNN 3 @w $b EF_RUNTIME 0]  ->  -Error parsing vector similarity parameters: Invalid value was given
*=>[KNN 3 @w $b BATCH_SIZE 3]
  ->  -Error parsing vector similarity parameters: hybrid query attributes were sent for a non-hybrid query
aa=>[KNN 3 @w $b HYBRID_POLICY adhoc_bf BATCH_SIZE 5]
  ->  -Error parsing vector similarity parameters: 'batch size' is irrelevant for 'ADHOC_BF' policy
@v:[VECTOR_RANGE -1.5 $b]  ->  -Error parsing vector similarity query: negative radius (-1.5) given in a range query
(@w:[VECTOR_RANGE 1 $b]=>{$yield_distance_as:d})=>[KNN 3 @w $b AS d]  ->  -Property `d` specified more than once
"#;

const DIALECT_1: &str = r#"
aa bb|cc dd  ->  UNION { INTERSECT { aa bb } INTERSECT { cc dd } }
aa* bb|cc  ->  INTERSECT { PREFIX{aa*} UNION { bb cc } }
aa the bb|cc  ->  INTERSECT { aa UNION { bb cc } }
aa bb the cc|dd  ->  INTERSECT { aa bb UNION { cc dd } }
aa 1 2|cc  ->  INTERSECT { aa 1 UNION { 2 cc } }
"aa bb the 1"  ->  EXACT { aa bb 1 }
-aa bb* -cc  ->  INTERSECT { NOT{ INTERSECT { aa PREFIX{bb*} } } NOT{ cc } }
-aa|bb  ->  NOT{ UNION { aa bb } }
~aa -bb ~cc  ->  INTERSECT { OPTIONAL{ INTERSECT { aa NOT{ bb } } } OPTIONAL{ cc } }
@t:aa bb cc*  ->  INTERSECT { @t:INTERSECT { @t:aa @t:bb } PREFIX{cc*} }
@t:aa|bb  ->  @t:UNION { @t:aa @t:bb }
@t:(@u:aa)  ->  @NULL:aa
aa bb=>{$weight:2}  ->  INTERSECT { aa bb } => { $weight: 2; }
"aa bb" "cc"  ->  INTERSECT { EXACT { aa bb } cc }
@g:{aa}|bb  ->  TAG:@g { aa bb }
@g:{a} | @h:{b}  ->  -Syntax error at offset 9 near h
@n:[-(1 2]  ->  NUMERIC {-1.000000 < @n <= 2.000000}
@n:[1]  ->  -Syntax error at offset 5 near 1
"aa the"  ->  -Syntax error at offset 4 near the
(*)  ->  -Syntax error at offset 1 near
$x  ->  -Syntax error at offset 0 near x
@n==1  ->  -Syntax error at offset 4 near 1
*=>[KNN 3 @v $b]  ->  -Syntax error at offset 1 near >[
"#;

const EXPANSIONS: &str = r#"
Running  ->  UNION { running +run(expanded) run(expanded) }
@t:boy  ->  @t:UNION { @t:boy @t:~g1(expanded) @t:~G2(expanded) @t:+boy(expanded) }
running=>{$weight:2}  ->  UNION { running => {$weight: 2;} +run(expanded) run(expanded) }
-dogs ~cats  ->  INTERSECT { NOT{ dogs } OPTIONAL{ cats } }
dogs=>[KNN 3 @v $b]
  ->  VECTOR { dogs } => {K=3 nearest vectors in vector index associated with field @v, yields distance as `__v_score`}
"running"|123|running*  ->  UNION { EXACT { running } 123 PREFIX{running*} }
"#;
