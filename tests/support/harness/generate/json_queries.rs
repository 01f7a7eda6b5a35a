//! Every JSON write with every kind of path, including those that have meant something else to some server.

use super::Command;

/// Each value has its own kind of neighbours, so that every write changes something for some path.
const DOCUMENT: &str = r#"{"id":1,"n":5,"caf\u00e9":1," a":2,"a":3,"q\"t":{"n":1,"l":[1]},
    "l":[1,2,3,4,5,6],"b":[true,false],"ll":[[1,2,[3,4]],[],[5,6,7,8]],
    "i":[{"x":1,"y":1,"l":[1,2,3]},{"x":1,"b":true},{"s":"t"},{}],
    "names":["M\u00fcller","M\u00dcLLER","m\u00fcller x","pr\u00e8s \u00e9vry","d\u00e9vry","\u041c\u043e","oslo","O\u017flo","12","\u0661"],
    "o":{"k":{"k":{"n":1}},"n":2.5,"s":"x","b":false},"padding":"PADDING"}"#;

#[rustfmt::skip]
const PATHS: &[&str] = &[
    // All servers agree about these.
    "$.n", "$.l", "$.l[-1]", "$.*", "$..n", "$..l", "$..k", "$..*", "$.l[1:4]", "$.l[:3]", "$.l[3:]", "$.l[*]", "$.l[0,0,2]", "$['l','l']",
    "$.ll..[0]", "$.ll[*]", "$['n','n','b','b']", "$.o.*", "$.o['s','s']", "$.i[?(@.x==1)]", "$.i[?(@.x==1)].l", "$..[?@>2]", "$ ",
    // The JSON module of Redis contradicts the RFC, or rejects them.
    r#"$["caf\u00e9"]"#, r#"$["new\u00e9"]"#, "$.caf\u{e9}", r#"$["q\"t"].n"#, "$[' a']", "$ .n", "$.l[-9]", ".l[-9]", "$.n[?(@>0)]",
    "$.i[?(@.x==@.y)]", "$.i[?(@.*)]", "$.b[?(@>false)]", "$.l[::-2]",
    // Patterns, some of which early versions of Dovetail have matched differently.
    "$.names[?(@=~'^(?i)m\u{fc}ller')]", "$.names[?(@=~'(?i)^m\u{fc}ller')]", "$.names[?(@=~'(?i)oslo')]", "$.names[?(@=~'\\\\b\u{e9}vry')]",
    r"$.names[?(@=~'\\p{Cyrillic}|^o')]", r"$.names[?(!(@=~'\\p{Cyrillic}'))]", r"$.names[?(@=~'^\\d+$')]", r"$.names[?(@=~'^\\w+$')]",
    r"$.names[?(@=~'^\\p{Lu}\\P{Lu}')]", r"$.names[?(@=~'\\S\\s[\\w\\p{Zl}]')]", "$.names[?(@=~'^[a-z&&[^c]]+$')]", "$.names[?(!(@=~'['))]",
    "$.names[?match(@,'[^ ]+')]", "$.names[?search(@,'(?i:\u{dc})')]",
];

/// `%` stands for the key, and `#` for the path.
#[rustfmt::skip]
const WRITES: &[&str] = &[
    "JSON.SET % # 7", r#"JSON.SET % # {"k":[0.1]} XX FPHA FP16"#, "JSON.SET % # 8 NX", "JSON.MSET % # 9", "JSON.MSET % $.id 2 % # [] % $.new 1 % $.new 2",
    r#"JSON.MERGE % # {"x":null,"k":{"n":null,"z":1},"z":2}"#, r#"JSON.MERGE % # {"a\nb":1}"#, "JSON.MERGE % # {}", "JSON.DEL % #", "JSON.CLEAR % #",
    "JSON.NUMINCRBY % # 1.5", "JSON.NUMMULTBY % # 3", "JSON.TOGGLE % #", r#"JSON.STRAPPEND % # "\"\u00e9""#, "JSON.ARRAPPEND % # 1 [2]",
    "JSON.ARRINSERT % # 0 null {}", "JSON.ARRPOP % #", "JSON.ARRPOP % # 1", "JSON.ARRTRIM % # 1 2", "JSON.ARRTRIM % # 0 99",
];

/// Pairs of commands: the first creates a document under a key of its own, and the second tries to change it. Every
/// other document is large enough to be stored as a tree.
#[must_use]
pub fn json_queries() -> Vec<[Command; 2]> {
    let mut pairs = Vec::new();
    for (path_index, path) in PATHS.iter().enumerate() {
        for (write_index, write) in WRITES.iter().enumerate() {
            let key = format!("query:{path_index}:{write_index}");
            let padding = "x".repeat(3000 * ((path_index + write_index) % 2));
            let create = [
                "JSON.SET",
                &key,
                "$",
                &DOCUMENT.replace("PADDING", &padding),
            ]
            .map(Vec::from);
            let change = write.split(' ').map(|word| match word {
                "%" => key.as_str(),
                "#" => path,
                _ => word,
            });
            pairs.push([create.into(), change.map(Vec::from).collect()]);
        }
    }
    pairs
}
