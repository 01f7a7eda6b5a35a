//! Reads the files in `scenes`, which declare how the cost of each request may grow.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};
use dovetail_tests::SOURCES;

/// The ratio of the two sizes of a scene.
pub(crate) const SCALE: u64 = 16;
/// Two counts of the same work may differ by so many instructions: about one iteration of the event loop.
const NOISE: u64 = 6000;

/// How a cost depends on the size of the scene.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Growth {
    Constant,
    Logarithmic,
    Linear,
    Linearithmic,
}

impl Growth {
    fn parse(name: &str) -> Result<Self> {
        Ok(match name {
            "1" => Self::Constant,
            "logN" => Self::Logarithmic,
            "N" => Self::Linear,
            "NlogN" => Self::Linearithmic,
            _ => bail!("{name} is neither a directive nor a complexity"),
        })
    }

    /// Whether a cost may rise from `small` to `large` in a scene that is [`SCALE`] times larger. The margins are for
    /// longer numbers, fuller hash tables and other positions in a node.
    pub(crate) const fn allows(self, small: u64, large: u64) -> bool {
        let percent = match self {
            Self::Constant => 150,
            Self::Logarithmic => 200,
            Self::Linear => 150 * SCALE,
            Self::Linearithmic => 200 * SCALE,
        };
        large <= small * percent / 100 + NOISE
    }
}

/// A request that fills the server.
pub(crate) enum Fill {
    Once(String),
    /// Sent N times.
    Each(String),
    /// Sent by each of N connections, which stay open.
    Clients(String),
}

/// A measured request, with those that prepare it and undo it.
pub(crate) struct Case {
    pub(crate) growth: Growth,
    pub(crate) before: Vec<String>,
    pub(crate) measured: String,
    pub(crate) after: Vec<String>,
}

impl Case {
    fn parse(growth: &str, text: &str) -> Result<Self> {
        let (before, rest) = text.split_once(" => ").unwrap_or(("", text));
        let (measured, after) = rest.split_once(" ; ").unwrap_or((rest, ""));
        let requests = |list: &str| list.split_terminator(" ; ").map(str::to_owned).collect();
        Ok(Self {
            growth: Growth::parse(growth)?,
            before: requests(before),
            measured: measured.to_owned(),
            after: requests(after),
        })
    }
}

/// A server that has N of something, and the cases that run on it.
pub(crate) struct Scene {
    pub(crate) name: String,
    /// The smaller N.
    pub(crate) size: u64,
    /// Arguments for the server.
    pub(crate) options: Vec<String>,
    pub(crate) fills: Vec<Fill>,
    pub(crate) cases: Vec<Case>,
}

impl Scene {
    fn parse(header: &str) -> Result<Self> {
        let mut words = header.split(' ').map(str::to_owned);
        Ok(Self {
            name: words.next().context("the name is missing")?,
            size: words.next().context("the size is missing")?.parse()?,
            options: words.collect(),
            fills: Vec::new(),
            cases: Vec::new(),
        })
    }
}

/// All scenes, sorted by name.
pub(crate) fn read_all() -> Result<Vec<Scene>> {
    let mut scenes = Vec::new();
    for file in fs::read_dir(Path::new(SOURCES).join("limits/complexity/scenes"))? {
        let path = file?.path();
        for (line, number) in fs::read_to_string(&path)?.lines().zip(1..) {
            read_line(line, &mut scenes).with_context(|| format!("{}:{number}", path.display()))?;
        }
    }
    scenes.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(scenes)
}

fn read_line(line: &str, scenes: &mut Vec<Scene>) -> Result<()> {
    if line.is_empty() || line.starts_with('#') {
        return Ok(());
    }
    let (keyword, rest) = line.split_once(' ').context("the line has only one word")?;
    let rest = rest.trim_start();
    if keyword == "scene" {
        scenes.push(Scene::parse(rest)?);
        return Ok(());
    }

    let scene = scenes.last_mut().context("no scene has begun")?;
    match keyword {
        "once" => scene.fills.push(Fill::Once(rest.to_owned())),
        "each" => scene.fills.push(Fill::Each(rest.to_owned())),
        "clients" => scene.fills.push(Fill::Clients(rest.to_owned())),
        growth => scene.cases.push(Case::parse(growth, rest)?),
    }
    Ok(())
}
