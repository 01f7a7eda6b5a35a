//! The published name, the colour and the marker of each policy and server, which are the same in every figure.
//!
//! All of them follow from the name of a system, such as `redis-8.8.0 allkeys-lru` or `2q kin=0.1`. The variants of a
//! policy or of a peer share its colour and marker, and differ in their dashes.

use dovetail_seam::eviction::Scope;
use xxhash_rust::xxh3::xxh3_64;

use super::canvas::{Canvas, Colour, INK, PALETTE, Point, SOFT};
use super::marker::Fill::{Dot, Hollow, Solid};
use super::marker::Shape::{
    Bowtie, Circle, Cross, Diamond, Down, Hourglass, Left, Plus, Right, Square, Star, Up,
};
use super::marker::{Fill, Marker, Shape};
use crate::plugins;

const BLUE: Colour = PALETTE[0];
const ORANGE: Colour = PALETTE[1];
const GREEN: Colour = PALETTE[2];
const PINK: Colour = PALETTE[3];
const BROWN: Colour = PALETTE[4];
const SLATE: Colour = PALETTE[5];
const VIOLET: Colour = PALETTE[6];
const GREY: Colour = PALETTE[7];
const AMBER: Colour = PALETTE[8];
const SKY: Colour = PALETTE[9];
const CRIMSON: Colour = PALETTE[10];
const LIME: Colour = PALETTE[11];

/// An identifier, its published name, and its look.
type Entry = (&'static str, &'static str, Look);

/// No two policies share a marker. Those that papers compare most often do not share a colour either.
#[rustfmt::skip]
const POLICIES: &[Entry] = &[
    ("exact-lru", "LRU", Look::new(BLUE, Circle, Solid)),
    ("lru", "Sampled LRU (Redis)", Look::new(SKY, Circle, Hollow)),
    ("exact-lfu", "LFU", Look::new(BROWN, Square, Solid)),
    ("lfu", "Sampled LFU (Redis)", Look::new(BROWN, Square, Hollow)),
    ("lrm", "Sampled LRM (Redis)", Look::new(SLATE, Left, Hollow)),
    ("random", "Random", Look::new(SLATE, Cross, Solid)),
    ("ttl", "Shortest TTL", Look::new(CRIMSON, Hourglass, Hollow)),
    ("noeviction", "No eviction", Look::new(GREY, Bowtie, Hollow)),
    ("fifo", "FIFO", Look::new(GREY, Plus, Solid)),
    ("belady", "Belady", Look::new(INK, Star, Solid)),
    ("sieve", "SIEVE", Look::new(GREEN, Up, Solid)),
    ("clock", "CLOCK", Look::new(GREEN, Up, Hollow)),
    ("s3fifo", "S3-FIFO", Look::new(ORANGE, Diamond, Solid)),
    ("wtinylfu", "W-TinyLFU", Look::new(VIOLET, Down, Solid)),
    ("tinylfu", "TinyLFU", Look::new(VIOLET, Down, Hollow)),
    ("arc", "ARC", Look::new(PINK, Right, Solid)),
    ("lirs", "LIRS", Look::new(LIME, Left, Solid)),
    ("2q", "2Q", Look::new(AMBER, Diamond, Hollow)),
    ("slru", "SLRU", Look::new(BLUE, Right, Hollow)),
    ("lhd", "LHD", Look::new(CRIMSON, Hourglass, Solid)),
    ("gdsf", "GDSF", Look::new(AMBER, Bowtie, Solid)),
    ("hyperbolic", "Hyperbolic", Look::new(PINK, Star, Hollow)),
];

pub(crate) const DOVETAIL: Look = Look::new(BLUE, Circle, Solid);

/// The peers have dashes, because their lines often lie on top of Dovetail's.
#[rustfmt::skip]
const SERVERS: [Entry; 3] = [
    ("dovetail", "Dovetail", DOVETAIL),
    ("redis", "Redis", Look::new(ORANGE, Square, Hollow).with_dashes(1)),
    ("valkey", "Valkey", Look::new(VIOLET, Up, Solid).with_dashes(2)),
];

/// The shapes for lines that have no look of their own. They are large enough to hold a dot.
const PLAIN_SHAPES: [Shape; 7] = [Circle, Square, Diamond, Down, Up, Right, Left];

/// The lengths of the dashes and gaps of a line, in pixels. The first line is solid.
const DASHES: [&[f64]; 6] = [
    &[],
    &[5.0, 2.5],
    &[7.0, 2.0, 1.5, 2.0],
    &[12.0, 3.0],
    &[6.0, 2.0, 1.5, 2.0, 1.5, 2.0],
    &[3.0, 5.0],
];
/// The length of a dot, and of the gap after it.
const DOT: f64 = 1.3;
const DOT_GAP: f64 = 3.0;

/// The endings of the name of a dotted line, which continues the line without that ending.
pub(crate) const SATURATED: &str = ", saturated";
pub(crate) const PROJECTED: &str = ", projected";

/// The index of a line that only guides the eye: it is grey and dotted, and has no marker.
pub(crate) const GUIDE: usize = usize::MAX;

/// How a system is drawn.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Look {
    pub(crate) colour: Colour,
    pub(super) marker: Option<Marker>,
    /// An index into `DASHES`. In a dotted line, it widens the gaps.
    dashes: usize,
    is_dotted: bool,
}

impl Look {
    const fn new(colour: Colour, shape: Shape, fill: Fill) -> Self {
        Self {
            colour,
            marker: Some(Marker(shape, fill)),
            dashes: 0,
            is_dotted: false,
        }
    }

    /// One of a sequence of looks that all differ in greyscale, for lines that have none of their own.
    fn numbered(number: usize) -> Self {
        const FILLS: [Fill; 3] = [Solid, Hollow, Dot];
        let shapes = PLAIN_SHAPES.len();
        let (shape, lap) = (number % shapes, number / shapes);
        let fill = FILLS[(shape % 2 + lap) % FILLS.len()];
        let look = Self::new(PALETTE[number % PALETTE.len()], PLAIN_SHAPES[shape], fill);
        look.with_dashes(shape % 4 + lap / FILLS.len())
    }

    pub(crate) const fn with_dashes(self, index: usize) -> Self {
        Self {
            dashes: index % DASHES.len(),
            ..self
        }
    }

    pub(crate) fn dotted(self) -> Self {
        Self {
            is_dotted: true,
            ..self
        }
    }

    fn is_alike_in_grey(self, other: Self) -> bool {
        self.marker == other.marker && self.dashes == other.dashes
    }

    pub(crate) fn draw_line(self, canvas: &Canvas<'_>, points: &[Point], width: f64) {
        let dots = [DOT, DOT_GAP * (1.0 + self.dashes as f64 / 2.0)];
        let pattern = if self.is_dotted {
            &dots
        } else {
            DASHES[self.dashes]
        };
        canvas.dashes(points, self.colour, width, pattern);
    }

    pub(crate) fn draw_marker(self, canvas: &Canvas<'_>, centre: Point) {
        if let Some(marker) = self.marker {
            marker.draw(canvas, centre, self.colour);
        }
    }
}

/// A policy that a word of a name mentions.
#[derive(Clone, Copy, Debug)]
struct Mention<'a> {
    /// The text before the policy, such as `redis-` in `redis-allkeys-lru`.
    before: &'a str,
    scope: Option<Scope>,
    published: &'static str,
    look: Look,
    /// The text after the policy, such as a comma.
    after: &'a str,
}

impl<'a> Mention<'a> {
    /// A policy without a scope must be the whole word, because many other words contain `lru` or `ttl`.
    fn in_word(word: &'a str) -> Option<Self> {
        let scoped = [Scope::AllKeys, Scope::Volatile]
            .into_iter()
            .find_map(|scope| {
                let (before, rest) = word.split_once(scope.prefix())?;
                Some((before, Some(scope), rest))
            });
        let (before, scope, rest) = scoped.unwrap_or(("", None, word));

        let mentions = policies().filter_map(|(identifier, published, look)| {
            let after = rest.strip_prefix(identifier)?;
            let has_ended = matches!(after, "" | ",") || scope.is_some() && after.starts_with('-');
            has_ended.then_some(Self {
                before,
                scope,
                published,
                look,
                after,
            })
        });
        mentions.min_by_key(|mention| mention.after.len())
    }

    fn in_name(name: &'a str) -> Option<Self> {
        name.split(' ').find_map(Self::in_word)
    }
}

/// All policies. Those of plugins keep their identifiers as names, and only their markers have a dot.
fn policies() -> impl Iterator<Item = Entry> {
    let registered = plugins::backends().eviction_policies().iter();
    let added = registered.filter(|row| POLICIES.iter().all(|entry| entry.0 != row.name));
    let of_plugins = added.enumerate().map(|(number, row)| {
        let colours = [CRIMSON, SLATE, AMBER, LIME, PINK];
        let shape = PLAIN_SHAPES[number % PLAIN_SHAPES.len()];
        let look = Look::new(colours[number % colours.len()], shape, Dot);
        (row.name, row.name, look)
    });
    POLICIES.iter().copied().chain(of_plugins)
}

/// The index in `SERVERS` of the server with which a name begins, and the rest of the name.
fn server_in(name: &str) -> Option<(usize, &str)> {
    let (first, rest) = name.split_at(name.find(['-', ' ', ',']).unwrap_or(name.len()));
    let is_named = |entry: &Entry| first == entry.0 || first == entry.1;
    Some((SERVERS.iter().position(is_named)?, rest))
}

/// The position in a name at which it mentions a policy. Without the rest of it, `exact-lru` would be another policy.
pub(crate) fn start_of_policy(name: &str) -> Option<usize> {
    let mut start = 0;
    for word in name.split(' ') {
        if let Some(mention) = Mention::in_word(word) {
            return Some(start + mention.before.len());
        }
        start += word.len() + 1;
    }
    None
}

/// The look of the policy in a name.
pub(crate) fn of_policy(name: &str) -> Option<Look> {
    let mention = Mention::in_name(name)?;

    // Each server has its own dashes, with all keys and with volatile ones. Parameters move on from there.
    let mut dashes = server_in(name).map_or(0, |(server, _)| SERVERS[server].2.dashes);
    if mention.scope == Some(Scope::Volatile) {
        dashes += SERVERS.len();
    }
    let settings: String = name.split(' ').filter(|word| word.contains('=')).collect();
    if !settings.is_empty() {
        let hash = xxh3_64(settings.as_bytes()).to_le_bytes()[0];
        dashes += 1 + usize::from(hash) % (DASHES.len() - 1);
    }
    Some(mention.look.with_dashes(dashes))
}

/// The look of the server with which a name begins.
pub(crate) fn of_server(name: &str) -> Option<Look> {
    server_in(name).map(|(server, _)| SERVERS[server].2)
}

/// The looks of the lines of a chart, each given by its name and its index. No two are alike in greyscale.
pub(crate) fn of_lines(lines: &[(&str, usize)]) -> Vec<Look> {
    let wishes = Vec::from_iter(lines.iter().enumerate().map(|(position, &(name, _))| {
        // If a chart has several backends of Dovetail, they are its subject, so each gets a colour of its own.
        let is_dovetail = |name: &str| of_server(name) == Some(DOVETAIL);
        let is_further_backend =
            is_dovetail(name) && lines[..position].iter().any(|line| is_dovetail(line.0));
        of_policy(name).or(of_server(name).filter(|_| !is_further_backend))
    }));

    // Plain policies choose first, then their variants and the servers, and then all others.
    let mut order = Vec::from_iter(0..lines.len());
    order.retain(|&position| continued_by(lines, position).is_none());
    order.sort_by_key(|&position| wishes[position].map_or(usize::MAX, |look| look.dashes));

    let mut looks = vec![DOVETAIL; lines.len()];
    let mut taken = Vec::new();
    for position in order {
        looks[position] = free_look(wishes[position], lines[position].1, &taken);
        taken.push(looks[position]);
    }

    for (position, (name, _)) in lines.iter().enumerate() {
        if without_dotted_ending(name).is_some() {
            looks[position] = looks[continued_by(lines, position).unwrap_or(position)].dotted();
        }
    }
    looks
}

fn without_dotted_ending(name: &str) -> Option<&str> {
    name.strip_suffix(SATURATED)
        .or(name.strip_suffix(PROJECTED))
}

/// The position of the line that the dotted line at `position` continues.
fn continued_by(lines: &[(&str, usize)], position: usize) -> Option<usize> {
    let (name, index) = lines[position];
    let system = without_dotted_ending(name)?;
    lines.iter().position(|&(other, other_index)| {
        other_index == index && other.starts_with(system) && without_dotted_ending(other).is_none()
    })
}

/// The look nearest to `wish` that differs from all that are `taken`. Without a wish, the search begins at `index`.
fn free_look(wish: Option<Look>, index: usize, taken: &[Look]) -> Look {
    if index == GUIDE {
        return Look {
            colour: SOFT,
            marker: None,
            ..DOVETAIL.dotted()
        };
    }

    let is_free = |look: &Look| !taken.iter().any(|other| other.is_alike_in_grey(*look));
    let count = 3 * PLAIN_SHAPES.len() * DASHES.len();
    let numbered = (index..index + count).map(Look::numbered);
    let found = if let Some(wish) = wish {
        let redashed = (0..DASHES.len()).map(|step| wish.with_dashes(wish.dashes + step));
        let recoloured = numbered.map(|look| Look {
            colour: wish.colour,
            ..look
        });
        redashed.chain(recoloured).find(is_free)
    } else {
        let shares_nothing = |look: &Look| {
            let is_similar =
                |other: &Look| other.colour == look.colour || other.marker == look.marker;
            !taken.iter().any(is_similar)
        };
        let unlike = numbered.clone().filter(shares_nothing);
        unlike.chain(numbered).find(is_free)
    };
    found.unwrap_or(Look::numbered(index))
}

/// The texts with the published name of each policy in them. They name the scope `allkeys` only beside `volatile`.
pub(crate) fn with_policy_names(texts: &[&str]) -> Vec<String> {
    let has_volatile = texts
        .iter()
        .any(|text| text.contains(Scope::Volatile.prefix()));
    let published = |word: &str| {
        let Some(mention) = Mention::in_word(word) else {
            return word.to_owned();
        };
        let scope = match mention.scope {
            Some(scope) if has_volatile => format!(", {}", scope.prefix().trim_end_matches('-')),
            _ => String::new(),
        };
        let before = match mention.before.strip_suffix('-') {
            Some(server) => format!("{server} "),
            None => mention.before.to_owned(),
        };
        format!("{before}{}{scope}{}", mention.published, mention.after)
    };
    let text = |text: &&str| Vec::from_iter(text.split(' ').map(published)).join(" ");
    texts.iter().map(text).collect()
}

/// The labels of the systems in one figure: `redis-8.8.0 allkeys-lfu` becomes "Redis 8.8, Sampled LFU (Redis)".
pub(crate) fn labels(names: &[&str]) -> Vec<String> {
    let named = with_policy_names(names).into_iter();
    named.map(with_server_name).collect()
}

pub(crate) fn label(name: &str) -> String {
    labels(&[name]).remove(0)
}

fn with_server_name(name: String) -> String {
    let Some((server, mut rest)) = server_in(&name) else {
        return name;
    };
    let (identifier, published, _) = SERVERS[server];
    if !name.starts_with(identifier) {
        return name;
    }

    let mut label = published.to_owned();
    if let Some(tail) = rest.strip_prefix('-') {
        let (version, after) = tail.split_at(tail.find(['-', ' ', ',']).unwrap_or(tail.len()));
        if version.contains('.') {
            let short = version
                .strip_suffix(".0")
                .filter(|short| short.contains('.'));
            label += &format!(" {}", short.unwrap_or(version));
            rest = after;
        }
    }

    // The backend and the variant follow after commas. A remark has its own punctuation.
    if let Some(tail) = rest.strip_prefix('-') {
        let (backend, after) = tail.split_at(tail.find([' ', ',']).unwrap_or(tail.len()));
        label += &format!(", {backend}");
        rest = after;
    }
    if rest.starts_with(' ') && !rest.starts_with(" (") {
        label.push(',');
    }
    label + rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::benchmarks::miss_ratio::reference::REFERENCES;
    use crate::record::distinct;

    fn looks(names: &[&str]) -> Vec<Look> {
        of_lines(&Vec::from_iter(names.iter().copied().zip(0..)))
    }

    #[test]
    fn each_built_in_policy_has_a_name_and_a_marker_of_its_own() {
        let served = dovetail_backends::eviction::POLICIES.iter();
        let mut expected = Vec::from_iter(served.map(|row| row.name));
        expected.extend(REFERENCES.map(|row| row.0));
        expected.push("noeviction");
        expected.sort_unstable();
        let mut listed = Vec::from_iter(POLICIES.iter().map(|entry| entry.0));
        listed.sort_unstable();
        assert_eq!(listed, expected);

        let names = distinct(POLICIES.iter().map(|entry| entry.1));
        let markers = distinct(POLICIES.iter().map(|entry| entry.2.marker));
        assert_eq!([names.len(), markers.len()], [POLICIES.len(); 2]);
    }

    #[test]
    fn policies_and_servers_keep_their_looks_in_any_company() {
        for (identifier, _, look) in POLICIES {
            let variant = format!("{identifier} x=1");
            let all = looks(&["other", &variant, "else", identifier]);
            assert_eq!(all[3], *look);
            assert_eq!((all[1].colour, all[1].marker), (look.colour, look.marker));
            assert_eq!(all[1], looks(&[&variant])[0]);
            assert_eq!(
                looks(&[&format!("allkeys-{identifier} (1 INVALID)")]),
                [*look]
            );
        }

        let all = looks(&["old", "valkey-9.1.0", "dovetail-poll", "Redis 8.8"]);
        assert_eq!(all[1..], [2, 0, 1].map(|server| SERVERS[server].2));
        assert_eq!(distinct(all.iter().map(|look| look.colour)).len(), 4);
    }

    #[test]
    fn no_two_lines_are_alike_in_greyscale() {
        let mut names = Vec::from_iter(POLICIES.iter().map(|entry| entry.0.to_owned()));
        for number in 0..20 {
            names.push(format!("2q kin={number}"));
            names.push(format!("other{number}"));
            names.push(format!("redis-{number}.0 volatile-lru"));
            names.push(format!("dovetail-{number}"));
        }
        let all = looks(&Vec::from_iter(names.iter().map(String::as_str)));
        let in_grey = distinct(all.iter().map(|look| (look.marker, look.dashes)));
        assert_eq!(in_grey.len(), names.len());
    }

    #[test]
    fn dotted_line_has_the_look_of_the_line_that_it_continues() {
        let all = of_lines(&[("ab", 0), ("a (1 INVALID)", 1), ("a, saturated", 1)]);
        assert_eq!(all[2], all[1].dotted());
    }

    #[test]
    fn labels_have_the_published_names() {
        for (name, expected) in [
            ("exact-lru", "LRU"),
            ("lru", "Sampled LRU (Redis)"),
            ("allkeys-s3fifo (2 INVALID)", "S3-FIFO (2 INVALID)"),
            ("volatile-2q kin=0.1", "2Q, volatile kin=0.1"),
            ("dovetail-epoll allkeys-arc", "Dovetail, epoll, ARC"),
            ("valkey-9.1.0-allkeys-random", "Valkey 9.1, Random"),
            ("redis-7.0.15, saturated", "Redis 7.0.15, saturated"),
            (
                "redis-8.8.0-aof-no (saturated)",
                "Redis 8.8, aof-no (saturated)",
            ),
            ("Redis 8.8", "Redis 8.8"),
            ("str16-ttl", "str16-ttl"),
            ("redistributed", "redistributed"),
        ] {
            assert_eq!(label(name), expected);
        }
        let both = labels(&["allkeys-sieve", "volatile-sieve"]);
        assert_eq!(both, ["SIEVE, allkeys", "SIEVE, volatile"]);
    }
}
