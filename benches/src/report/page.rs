//! An HTML page with text, tables and charts. It needs no other files, and is light or dark as the
//! reader's system prefers.

use super::bars::{self, Group};
use super::blocks::Block;
use super::boxes::BoxPlot;
use super::canvas::Colour;
use super::chart::{Chart, HALF};
use super::{Table, timeline};

/// The style sheet. Its light colours must be those of `canvas::Colour`.
const STYLE: &str = "\
:root{color-scheme:light dark;--paper:#ffffff;--ink:#1b1f24;--soft:#5b6570;--grid:#e4e8ec;\
--rule:#aab3bd;--c0:#0072b2;--c1:#d55e00;--c2:#009e73;--c3:#b8478f;--c4:#8a6d00;--c5:#56789a;\
--c6:#6b4fbb;--c7:#4d4d4d;--accent:#3d96d1}
@media screen and (prefers-color-scheme:dark){:root{--paper:#14181d;--ink:#e6e9ed;--soft:#9aa5b1;\
--grid:#2a3038;--rule:#55606c;--c0:#4db2ee;--c1:#ff9248;--c2:#35cf9f;--c3:#ee8fcb;--c4:#e0c341;\
--c5:#9fc1e3;--c6:#b3a0ff;--c7:#c9c9c9;--accent:#2f86c0}}
body{margin:0 auto;max-width:1000px;padding:24px 20px 60px;background:var(--paper);\
color:var(--ink);font:15px/1.5 system-ui,sans-serif}
h1{font-size:24px;margin:0 0 4px}h2{font-size:19px;margin:40px 0 4px}\
h3{font-size:15px;margin:26px 0 2px}h4{font-size:13px;margin:4px 0}
p{margin:4px 0 10px;color:var(--soft)}
p.statement{color:var(--ink);margin:10px 0}summary{color:var(--soft);cursor:pointer;margin:4px 0}
svg.figure{display:block;width:100%;height:auto;margin:8px 0}
.wide{overflow-x:auto}
table{border-collapse:collapse;font-size:13px;font-variant-numeric:tabular-nums;white-space:nowrap}
th,td{padding:4px 9px;text-align:right;border-bottom:1px solid var(--grid)}
th{color:var(--soft);font-weight:500;border-bottom-color:var(--rule)}
th:first-child,td:first-child,th:last-child,td:last-child{text-align:left}
svg.chart{display:block;width:100%;height:auto}
.chart text{fill:var(--ink);font:12px system-ui,sans-serif}
.chart text.note{fill:var(--soft)}
.chart text.end{text-anchor:end}.chart text.middle{text-anchor:middle}
.chart path{fill:none}
.groups{display:grid;gap:20px 32px;\
grid-template-columns:repeat(auto-fill,minmax(min(100%,400px),1fr));margin:12px 0 18px}
.charts{display:grid;gap:12px 28px;\
grid-template-columns:repeat(auto-fill,minmax(min(100%,400px),1fr));margin:10px 0 16px}
.parts>div:empty{display:none}.parts>div{min-width:0}
.two{display:grid;gap:0 28px;grid-template-columns:repeat(auto-fill,minmax(min(100%,400px),1fr))}
@media print{body{max-width:none;padding:0;font-size:10pt}pre{border:1px solid var(--grid)}\
svg,tr,pre{break-inside:avoid}h2,h3{break-after:avoid}}
@media(max-width:600px){td:first-child{white-space:normal;min-width:110px}}
pre{margin:4px 0 14px;padding:8px 12px;border-radius:6px;background:var(--grid);font-size:12.5px;\
white-space:pre-wrap;overflow-wrap:anywhere}
.grid{stroke:var(--grid)}.axis{stroke:var(--rule)}
.mark{stroke:var(--soft);stroke-dasharray:5 4}
.line{stroke-width:1.8;stroke-linejoin:round}.dashes{stroke-dasharray:6 3}
.c0{stroke:var(--c0)}.c1{stroke:var(--c1)}.c2{stroke:var(--c2)}.c3{stroke:var(--c3)}\
.c4{stroke:var(--c4)}.c5{stroke:var(--c5)}.c6{stroke:var(--c6)}.c7{stroke:var(--c7)}
";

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
        self.element("p", text);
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
            let bars = groups.map(|group| bars::of_metric(&block.title, group, HALF).element());
            let boxes = block.boxes.iter().map(BoxPlot::svg);
            self.grid("groups", bars.chain(boxes).collect());
            if let Some(timeline) = &block.timeline {
                self.body += &timeline::svg(&block.title, timeline);
            }

            let Some(table) = &block.table else {
                self.body.extend(block.charts.iter().map(Chart::svg));
                continue;
            };
            let titled = |chart: &Chart| {
                format!(
                    "<div><h4>{}</h4>\n{}</div>\n",
                    escape(&chart.title),
                    chart.svg()
                )
            };
            self.grid("charts", block.charts.iter().map(titled).collect());
            self.table(table);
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
        let colours: String = Colour::all().map(follow_theme).collect();
        format!(
            "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width\">\n<title>{title}</title>\n\
             <style>\n{STYLE}{colours}</style>\n</head>\n<body>\n<h1>{title}</h1>\n{body}</body>\n</html>\n"
        )
    }
}

/// The CSS rules that make a colour of the figures follow the theme of the page.
fn follow_theme(colour: Colour) -> String {
    let (hex, variable) = (colour.hex(), colour.variable());
    let rule = |paint| format!(".figure [{paint}=\"{hex}\"]{{{paint}:var(--{variable})}}");
    format!("{}{}\n", rule("fill"), rule("stroke"))
}

/// A chart as an SVG file.
pub(super) fn chart_file(chart: &Chart) -> String {
    chart.file()
}

/// A picture that uses the classes of the style sheet, as an SVG file with the light colours of the page. It uses no
/// CSS variables, because few programs other than browsers support them.
pub(super) fn svg_file(svg: &str) -> String {
    let starts = [".chart", ".grid", ".mark", ".line", ".c0"];
    let is_for_charts = |line: &&str| starts.iter().any(|start| line.starts_with(start));
    let mut style: String = STYLE.lines().filter(is_for_charts).collect();
    let light = STYLE.lines().next().unwrap_or_default().split([';', '}']);
    for (name, colour) in light.filter_map(|rule| rule.split_once(':')) {
        style = style.replace(&format!("var({name})"), colour);
    }
    let start = "<svg xmlns=\"http://www.w3.org/2000/svg\"";
    let svg = svg.replacen("<svg", start, 1);
    svg.replacen(
        '\n',
        &format!("\n<style>svg{{background:#fff}}{style}</style>\n"),
        1,
    )
}

pub(super) fn escape(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('"', "&quot;");
    text.replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::super::chart::COLOURS;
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
            assert_eq!(STYLE.matches(&name).count(), 2);
            assert!(STYLE.contains(&(name + &colour.hex().to_lowercase())));
        }
        for colour in 0..COLOURS {
            assert_eq!(STYLE.matches(&format!(".c{colour}{{")).count(), 1);
        }
    }
}
