//! An HTML page with text, tables and charts. It needs no other files, and is light or dark as the
//! reader's system prefers.

use super::bars::{self, Group};
use super::blocks::Block;
use super::canvas::{Colour, Figure};
use super::chart::Chart;
use super::{Table, timeline};

/// The style sheet, without the colours.
const STYLE: &str = "\
body{margin:0 auto;max-width:1000px;padding:24px 20px 60px;background:var(--paper);\
color:var(--ink);font:15px/1.5 system-ui,sans-serif;overflow-wrap:break-word}
h1{font-size:24px;margin:0 0 4px}h2{font-size:19px;margin:40px 0 4px}\
h3{font-size:15px;margin:26px 0 2px}h4{font-size:13px;margin:4px 0}
p{margin:4px 0 10px;color:var(--soft)}
p.statement{color:var(--ink);margin:10px 0}summary{color:var(--soft);cursor:pointer;margin:4px 0}
svg.figure{display:block;width:100%;height:auto;margin:8px 0}
.wide{overflow-x:auto}
.on-narrow{display:none}@media(max-width:600px){.on-wide{display:none}.on-narrow{display:block}}
table{border-collapse:collapse;font-size:13px;font-variant-numeric:tabular-nums;white-space:nowrap}
th,td{padding:4px 9px;text-align:right;border-bottom:1px solid var(--grid)}
th{color:var(--soft);font-weight:500;border-bottom-color:var(--rule)}
th:first-child,td:first-child,th:last-child,td:last-child{text-align:left}
.groups{display:grid;gap:20px 32px;\
grid-template-columns:repeat(auto-fill,minmax(min(100%,400px),1fr));margin:12px 0 18px}
.charts{display:grid;gap:12px 28px;\
grid-template-columns:repeat(auto-fill,minmax(min(100%,400px),1fr));margin:10px 0 16px}
.parts>div:empty{display:none}.parts>div,.charts>div,.groups>div{min-width:0}
.two{display:grid;gap:0 28px;grid-template-columns:repeat(auto-fill,minmax(min(100%,400px),1fr))}
@media print{body{max-width:none;padding:0;font-size:10pt}pre{border:1px solid var(--grid)}\
svg,tr,pre{break-inside:avoid}h2,h3{break-after:avoid}}
@media(max-width:600px){td:first-child{white-space:normal;min-width:110px}}
pre{margin:4px 0 14px;padding:8px 12px;border-radius:6px;background:var(--grid);font-size:12.5px;\
white-space:pre-wrap;overflow-wrap:anywhere}
";

/// The additions for a page that opens with a conclusion.
pub(super) const SCREEN_STYLE: &str = include_str!("screen.css");
/// The widths in which figures are drawn, in pixels: for a phone, for half of a wide page, and for all of it.
const NARROW: f64 = 286.0;
const COLUMN: f64 = 366.0;
const WHOLE: f64 = 740.0;

/// A page to which elements are appended.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    title: String,
    body: String,
}

impl Page {
    pub(crate) fn new(title: &str) -> Self {
        Self {
            title: escape(title),
            body: String::new(),
        }
    }

    pub(crate) fn heading(&mut self, text: &str) {
        self.element("h2", text);
    }

    /// Appends a smaller heading.
    pub(crate) fn caption(&mut self, text: &str) {
        self.element("h3", text);
    }

    pub(crate) fn text(&mut self, text: &str) {
        self.body += &format!("<p>{}</p>\n", with_code(text));
    }

    pub(super) fn warning(&mut self, text: &str) {
        self.body += &format!("<p class=\"warning\">{}</p>\n", with_code(text));
    }

    /// Appends a box with the paragraphs of a conclusion, and the blocks of lines to paste. An empty line ends a block.
    pub(super) fn conclusion(&mut self, paragraphs: &[String], directives: &[String]) {
        self.body += "<div class=\"conclusion\">\n";
        for text in paragraphs {
            self.text(&with_micro_signs(text));
        }
        self.body += "<div class=\"blocks\">";
        for block in directives
            .split(String::is_empty)
            .filter(|block| !block.is_empty())
        {
            self.code(&block.join("\n"));
        }
        self.body += "</div></div>\n";
    }

    /// Appends a chart that fills the width of the page. A phone gets a drawing of its own, so that the text stays legible.
    pub(super) fn large_bars(&mut self, groups: &[Group]) {
        if groups.is_empty() {
            return;
        }
        self.body += &picture(WHOLE, |width| bars::of_metric("", groups, width));
    }

    /// Appends figures over time, each with its title. They stand beside each other if the page is wide enough.
    pub(super) fn stacks<'a>(&mut self, stacks: impl Iterator<Item = (&'a str, &'a [Chart])>) {
        let figures = stacks.map(|(title, plots)| {
            titled(
                title,
                &picture(COLUMN, |width| Chart::stacked(plots, width)),
            )
        });
        self.grid("charts", figures.collect());
    }

    /// Appends the table of a screen. The rows and the columns that have one of the `chosen` names stand out.
    pub(super) fn table_of_figures(&mut self, table: &Table, chosen: &[String]) {
        // A mark such as "(default)" may follow a name.
        let is_chosen = |cell: &String| {
            let name = cell
                .split_once(" (")
                .map_or(cell.as_str(), |(name, _)| name);
            chosen.iter().any(|choice| choice == cell || choice == name)
        };

        self.body += "<div class=\"wide\"><table class=\"figures\">\n";
        // An empty row comes before another header.
        for part in table.rows.split(Vec::is_empty) {
            for (index, cells) in part.iter().enumerate() {
                let kind = if index == 0 { "th" } else { "td" };
                self.body += "<tr>";
                for (cell, heading) in cells.iter().zip(&part[0]) {
                    let class = if is_chosen(&cells[0]) || is_chosen(heading) {
                        " class=\"chosen\""
                    } else {
                        ""
                    };
                    let text = escape(&with_micro_signs(cell));
                    self.body += &format!("<{kind}{class}>{text}</{kind}>");
                }
                self.body += "</tr>\n";
            }
        }
        self.body += "</table></div>\n";
    }

    /// Appends a paragraph that begins with a few bold words.
    pub(super) fn statement(&mut self, lead: &str, text: &str) {
        let lead = escape(lead);
        let text = escape(text);
        self.body += &format!("<p class=\"statement\"><b>{lead}.</b> {text}</p>\n");
    }

    /// Appends what `fill` adds, hidden until the reader opens it.
    pub(super) fn folded(&mut self, summary: &str, fill: impl FnOnce(&mut Self)) {
        self.body += "<details>";
        self.element("summary", summary);
        fill(self);
        self.body += "</details>\n";
    }

    pub(super) fn chart(&mut self, chart: &Chart) {
        self.body += &chart.svg();
    }

    /// Appends groups of bars below each other. `title` names the metric and its unit.
    pub(super) fn bars(&mut self, title: &str, groups: &[Group]) {
        self.body += &bars::of_metric(title, groups, bars::DOCUMENT).element();
    }

    /// Appends blocks: in two columns if `are_small` is set and the page is wide enough, and otherwise in one.
    pub(super) fn blocks(&mut self, blocks: &[Block], are_small: bool) {
        let class = if are_small { "parts two" } else { "parts" };
        self.body += &format!("<div class=\"{class}\"><div>");
        for block in blocks {
            self.body += "</div>\n<div>";
            self.caption(&block.caption);
            let groups = block.bars.chunks(1);
            let bars = groups
                .map(|group| picture(COLUMN, |width| bars::of_metric(&block.axis, group, width)));
            let boxes = block
                .boxes
                .iter()
                .map(|plot| titled(&plot.title, &picture(COLUMN, |width| plot.figure(width))));
            self.grid("groups", bars.chain(boxes).collect());
            if !block.stack.is_empty() {
                self.body += &picture(WHOLE, |width| Chart::stacked(&block.stack, width));
            }
            if let Some(timeline) = &block.timeline {
                let figure = timeline::figure(&block.title, timeline).legible_element();
                self.body += &format!("<div class=\"wide\">{figure}</div>\n");
            }

            let Some(table) = &block.table else {
                self.body
                    .extend(block.charts.iter().map(|chart| chart_picture(chart, WHOLE)));
                continue;
            };
            let chart = |chart: &Chart| titled(&chart.title, &chart_picture(chart, COLUMN));
            self.grid("charts", block.charts.iter().map(chart).collect());
            self.table(&table.with_policy_names());
        }
        self.body += "</div></div>\n";
    }

    /// Appends the HTML of some pictures, which stand beside each other if the page is wide enough.
    fn grid(&mut self, class: &str, pictures: String) {
        if !pictures.is_empty() {
            self.body += &format!("<div class=\"{class}\">\n{pictures}</div>\n");
        }
    }

    /// Appends HTML as it is. The caller must have escaped its text.
    pub(super) fn html(&mut self, html: &str) {
        self.body += html;
    }

    /// Like [`Self::render`], with a second style sheet that takes precedence.
    pub(super) fn render_with_style(&self, style: &str) -> String {
        let end_of_head = format!("<style>\n{style}</style>\n</head>");
        self.render().replacen("</head>", &end_of_head, 1)
    }

    pub(super) fn code(&mut self, text: &str) {
        self.element("pre", text);
    }

    /// Appends a table. Its first row is the header.
    pub(super) fn table(&mut self, table: &Table) {
        self.body.push_str("<div class=\"wide\"><table>\n");
        for (row, cells) in table.rows.iter().enumerate() {
            let kind = if row == 0 { "th" } else { "td" };
            self.body.push_str("<tr>");
            for cell in cells {
                self.element(kind, cell);
            }
            self.body.push_str("</tr>\n");
        }
        self.body.push_str("</table></div>\n");
    }

    fn element(&mut self, kind: &str, text: &str) {
        self.body += &format!("<{kind}>{}</{kind}>", escape(text));
        if kind.starts_with(['h', 'p']) {
            self.body.push('\n');
        }
    }

    pub(crate) fn render(&self) -> String {
        let title = &self.title;
        let body = &self.body;
        let colours = theme();
        format!(
            "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width\">\n<title>{title}</title>\n\
             <style>\n{STYLE}{colours}</style>\n</head>\n<body>\n<h1>{title}</h1>\n{body}</body>\n</html>\n"
        )
    }
}

/// A figure of this `width`. A phone gets a drawing of its own, because a smaller copy would not be legible.
fn picture(width: f64, draw: impl Fn(f64) -> Figure) -> String {
    let [wide, narrow] = [width, NARROW].map(|width| draw(width).legible_element());
    format!(
        "<div><div class=\"wide on-wide\">{wide}</div><div class=\"wide on-narrow\">{narrow}</div></div>\n"
    )
}

/// A chart with its notes as text, which the browser wraps.
fn chart_picture(chart: &Chart, width: f64) -> String {
    let bare = Chart {
        notes: Vec::new(),
        ..chart.clone()
    };
    let notes = chart
        .notes
        .iter()
        .map(|note| format!("<p>{}</p>\n", escape(note)));
    picture(width, |width| bare.untitled(width)) + &String::from_iter(notes)
}

fn titled(title: &str, html: &str) -> String {
    format!("<div><h4>{}</h4>\n{html}</div>\n", escape(title))
}

/// The CSS that defines each colour for a light and for a dark page.
fn theme() -> String {
    let variables = |value: fn(Colour) -> String| -> String {
        let variable = |colour: Colour| format!("--{}:{};", colour.variable(), value(colour));
        Colour::all().map(variable).collect()
    };
    let (light, dark) = (variables(Colour::hex), variables(Colour::dark_hex));
    let rules: String = Colour::all().map(follow_theme).collect();
    format!(
        ":root{{color-scheme:light dark;{light}}}\n\
         @media screen and (prefers-color-scheme:dark){{:root{{{dark}}}}}\n{rules}"
    )
}

/// The CSS rules that make a colour of the figures follow the theme of the page.
fn follow_theme(colour: Colour) -> String {
    let (hex, variable) = (colour.hex(), colour.variable());
    let rule = |paint| format!(".figure [{paint}=\"{hex}\"]{{{paint}:var(--{variable})}}");
    format!("{}{}\n", rule("fill"), rule("stroke"))
}

/// Spells the unit `us` as the charts do.
fn with_micro_signs(text: &str) -> String {
    let words = text.split(' ').map(|word| match word {
        "us" => "\u{b5}s",
        "us," => "\u{b5}s,",
        "us." => "\u{b5}s.",
        other => other,
    });
    Vec::from_iter(words).join(" ")
}

/// Escapes a text, and shows what it has between backticks as code.
fn with_code(text: &str) -> String {
    let part = |(index, part): (usize, &str)| match index % 2 {
        0 => escape(part),
        _ => format!("<code>{}</code>", escape(part)),
    };
    text.split('`').enumerate().map(part).collect()
}

pub(super) fn escape(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('"', "&quot;");
    text.replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_refers_to_no_other_resources() {
        let mut page = Page::new("a & b");
        page.heading("part");
        page.text("<script>");
        let mut table = Table::new(&["", "x"]);
        table.row(vec!["row".to_owned(), "1".to_owned()]);
        page.table(&table);
        let text = page.render();
        assert!(text.contains("<title>a &amp; b</title>"));
        assert!(text.contains("<p>&lt;script&gt;</p>"));
        assert!(text.contains("<tr><th></th><th>x</th></tr>\n<tr><td>row</td><td>1</td></tr>"));
        for outside in ["http", "src=", "href=", "<script", "url(", "@import"] {
            assert!(!text.contains(outside), "{outside}");
        }
    }

    #[test]
    fn every_colour_is_defined_in_both_themes() {
        for colour in Colour::all() {
            let name = format!("--{}:", colour.variable());
            assert_eq!(theme().matches(&name).count(), 2);
            assert!(theme().contains(&(name + &colour.hex())));
        }
    }
}
