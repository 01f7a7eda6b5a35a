//! Parses the syntax text of a command into the argument tree of COMMAND DOCS.
//!
//! Syntax: `word` is a value, `WORD` a token, `[x]` is optional, `<a | b>` is a choice, and `x [x ...]`
//! repeats x. A token owns the values after it: `[LIMIT offset count]` is an optional block with the
//! token LIMIT, `[EX seconds]` a value with the token EX.

/// The type of an argument; `kinds` derives it from the name for plain words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are clear")]
pub enum Kind {
    String,
    Integer,
    Double,
    Key,
    Pattern,
    UnixTime,
    PureToken,
    OneOf,
    Block,
    /// A value whose type has not been derived from its name yet.
    Unknown,
}

impl Kind {
    /// The name in COMMAND DOCS.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::String | Self::Unknown => "string",
            Self::Integer => "integer",
            Self::Double => "double",
            Self::Key => "key",
            Self::Pattern => "pattern",
            Self::UnixTime => "unix-time",
            Self::PureToken => "pure-token",
            Self::OneOf => "oneof",
            Self::Block => "block",
        }
    }
}

/// One argument.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Argument {
    /// The name of the argument.
    pub name: String,
    /// The type of the argument.
    pub kind: Kind,
    /// The keyword before the value, or the keyword itself if there is no value.
    pub token: Option<String>,
    /// Whether the argument is optional.
    pub is_optional: bool,
    /// Whether it may occur any number of times.
    pub repeats: bool,
    /// Whether the keyword is repeated before each value.
    pub repeats_token: bool,
    /// The number of the key specification of the argument, if the argument is a key.
    pub key_spec: Option<usize>,
    /// The members of a block or a choice.
    pub arguments: Vec<Self>,
}

impl Argument {
    fn new(name: impl Into<String>, kind: Kind, arguments: Vec<Self>) -> Self {
        Self {
            name: name.into(),
            kind,
            token: None,
            is_optional: false,
            repeats: false,
            repeats_token: false,
            key_spec: None,
            arguments,
        }
    }

    /// The flags that COMMAND DOCS shows.
    #[must_use]
    pub fn flags(&self) -> Vec<&'static str> {
        let mut flags = Vec::new();
        flags.extend(self.is_optional.then_some("optional"));
        flags.extend(self.repeats.then_some("multiple"));
        flags.extend(self.repeats_token.then_some("multiple_token"));
        flags
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Node {
    Word(String),
    Optional(Vec<Vec<Self>>),
    Choice(Vec<Vec<Self>>),
    Dots,
    /// A repetition `x [x ...]`, as [`join_repetitions`] builds it.
    Repeated(Vec<Self>),
}

/// The arguments that `syntax` describes.
///
/// # Errors
/// When brackets do not match or an alternative is empty.
pub fn parse(syntax: &str) -> Result<Vec<Argument>, &'static str> {
    let lexemes = lexemes(syntax);
    let mut rest = lexemes.as_slice();
    let mut alternatives = alternatives(&mut rest)?;
    if !rest.is_empty() {
        return Err("a bracket is closed that was not opened");
    }
    match alternatives.len() {
        1 => Ok(sequence(&alternatives.swap_remove(0))),
        _ => Err("alternatives need brackets"),
    }
}

/// Splits the text into words and brackets; quoted text is one word.
fn lexemes(syntax: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut start = None;
    let mut is_quoted = false;

    for (offset, letter) in syntax.char_indices() {
        let is_bracket = !is_quoted && "[]<>|".contains(letter);
        if is_bracket || letter == ' ' {
            found.extend(start.take().map(|start| &syntax[start..offset]));
        } else {
            start = start.or(Some(offset));
        }
        if is_bracket {
            found.push(&syntax[offset..=offset]);
        }
        is_quoted ^= letter == '"';
    }

    debug_assert!(!is_quoted, "a quotation has no end: {syntax}");
    found.extend(start.map(|start| &syntax[start..]));
    found
}

/// Parses sequences separated by bars, up to a closing bracket or the end.
fn alternatives(rest: &mut &[&str]) -> Result<Vec<Vec<Node>>, &'static str> {
    let mut all = vec![Vec::new()];
    while let Some((&lexeme, after)) = rest.split_first() {
        if matches!(lexeme, "]" | ">") {
            break;
        }
        *rest = after;

        let node = match lexeme {
            "|" => {
                all.push(Vec::new());
                continue;
            }
            "[" => Node::Optional(bracketed(rest, "]")?),
            "<" => Node::Choice(bracketed(rest, ">")?),
            "..." => Node::Dots,
            word => Node::Word(word.to_owned()),
        };
        if let Some(last) = all.last_mut() {
            last.push(node);
        }
    }

    if all.len() > 1 && all.iter().any(Vec::is_empty) {
        return Err("an alternative is empty");
    }
    Ok(all)
}

fn bracketed(rest: &mut &[&str], closing: &str) -> Result<Vec<Vec<Node>>, &'static str> {
    let inner = alternatives(rest)?;
    match rest.split_first() {
        Some((lexeme, after)) if *lexeme == closing => {
            *rest = after;
            Ok(inner)
        }
        _ => Err("a bracket is not closed"),
    }
}

/// Replaces each `x [x ...]` in `nodes` by one node that repeats. `x` may consist of several nodes.
fn join_repetitions(nodes: &[Node]) -> Vec<Node> {
    let mut joined = Vec::new();
    for node in nodes {
        if let Node::Optional(inner) = node
            && let [only] = inner.as_slice()
            && let [body @ .., Node::Dots] = only.as_slice()
            && !body.is_empty()
            && joined.ends_with(body)
        {
            joined.truncate(joined.len() - body.len());
            joined.push(Node::Repeated(body.to_vec()));
        } else {
            joined.push(node.clone());
        }
    }
    joined
}

/// Converts a sequence of nodes to arguments. A token takes the values that follow it.
fn sequence(nodes: &[Node]) -> Vec<Argument> {
    let items = join_repetitions(nodes);
    let mut arguments = Vec::new();
    let mut next = 0;
    while let Some(item) = items.get(next) {
        next += 1;
        match token_of(item) {
            Some(token) => {
                let is_value =
                    |item: &&Node| token_of(item).is_none() && !matches!(item, Node::Optional(_));
                let values = items[next..].iter().take_while(is_value);
                let taken: Vec<Argument> = values.clone().filter_map(argument).collect();
                debug_assert_eq!(
                    taken.len(),
                    values.count(),
                    "an argument would be listed twice"
                );
                next += taken.len();
                arguments.push(under_token(token, taken));
            }
            None => arguments.extend(argument(item)),
        }
    }
    arguments
}

/// The keyword, if `item` is a keyword such as LIMIT. Otherwise `None`.
fn token_of(item: &Node) -> Option<&str> {
    match item {
        Node::Word(word) if is_token(word) => Some(word),
        _ => None,
    }
}

/// Whether `word` is a token (a keyword such as LIMIT): it has no lower-case letter.
fn is_token(word: &str) -> bool {
    !word.chars().any(|letter| letter.is_ascii_lowercase())
}

/// Builds the argument for `token` and the values that it has `taken`: a pure token, a single
/// value, or a block.
fn under_token(token: &str, mut taken: Vec<Argument>) -> Argument {
    debug_assert!(is_token(token), "{token} is the name of a value");
    let name = token_name(token);
    let mut argument = match taken.len() {
        0 => Argument::new(name, Kind::PureToken, taken),
        1 if taken[0].token.is_none() => {
            let mut only = taken.swap_remove(0);
            if matches!(only.kind, Kind::OneOf | Kind::Block) {
                only.name = name;
            }
            only
        }
        _ => Argument::new(name, Kind::Block, taken),
    };
    argument.token = Some(token.trim_matches('"').to_owned());
    argument
}

fn token_name(token: &str) -> String {
    match token {
        "=" => "equal".to_owned(),
        "~" => "approximately".to_owned(),
        "*" => "auto-id".to_owned(),
        "$" => "new-id".to_owned(),
        "\"\"" => "empty-string".to_owned(),
        _ => token.to_lowercase(),
    }
}

/// Converts an item that is not a token to an argument; `...` alone gives none.
fn argument(item: &Node) -> Option<Argument> {
    match item {
        Node::Word(word) => Some(Argument::new(word.trim_matches('"'), Kind::Unknown, vec![])),
        Node::Repeated(nodes) => {
            let mut argument = grouped(nodes)?;
            argument.repeats = true;
            argument.repeats_token = argument.token.is_some() && argument.kind != Kind::PureToken;
            Some(argument)
        }
        Node::Optional(inner) => {
            let mut argument = one_of(inner)?;
            argument.is_optional = true;
            Some(argument)
        }
        Node::Choice(inner) => one_of(inner),
        Node::Dots => None,
    }
}

/// A choice between several sequences, each converted to one argument.
fn one_of(alternatives: &[Vec<Node>]) -> Option<Argument> {
    let mut choices: Vec<Argument> = alternatives
        .iter()
        .filter_map(|nodes| grouped(nodes))
        .collect();
    if choices.len() < 2 {
        return choices.pop();
    }
    let name = choice_name(&choices);
    Some(Argument::new(name, Kind::OneOf, choices))
}

/// Converts a sequence of nodes to one argument. Several arguments are wrapped in a block.
fn grouped(nodes: &[Node]) -> Option<Argument> {
    let mut inner = sequence(nodes);
    match inner.len() {
        0 | 1 => inner.pop(),
        _ => Some(Argument::new("data", Kind::Block, inner)),
    }
}

/// The argument name for a choice such as `NX | XX` ("condition"), derived from its first keyword.
fn choice_name(choices: &[Argument]) -> &'static str {
    let first = choices.first().and_then(|choice| choice.token.as_deref());
    match first.unwrap_or_default() {
        "NX" | "XX" | "GT" | "LT" | "FNX" | "FXX" => "condition",
        "EX" | "PX" => "expiration",
        "ASC" | "DESC" => "order",
        "M" | "KM" | "BYTE" => "unit",
        "FROMMEMBER" => "from",
        "BYRADIUS" => "by",
        "STORE" => "store",
        "ASYNC" | "SYNC" => "flush-type",
        "LEFT" | "RIGHT" | "MIN" | "MAX" | "BEFORE" | "AFTER" => "where",
        "MAXLEN" | "MINID" => "strategy",
        "=" | "~" => "operator",
        "AND" | "GET" => "operation",
        "ON" | "YES" => "mode",
        _ => "choice",
    }
}
