//! An HTML page with text, tables and charts. It needs no other files, and is light or dark as the
//! reader's system prefers.

use std::fmt::Write as _;

use super::Table;
use super::bars::Group;
use super::chart::Chart;

/// The style sheet. The colours of lines can be distinguished by colour-blind readers; their number
/// must be `chart::COLOURS`.
const STYLE: &str = "\
:root{color-scheme:light dark;--paper:#ffffff;--ink:#1b1f24;--soft:#5b6570;--grid:#e4e8ec;\
--rule:#aab3bd;--c0:#0072b2;--c1:#d55e00;--c2:#009e73;--c3:#b8478f;--c4:#8a6d00;--c5:#56789a;\
--c6:#6b4fbb;--c7:#4d4d4d}
@media screen and (prefers-color-scheme:dark){:root{--paper:#14181d;--ink:#e6e9ed;--soft:#9aa5b1;\
--grid:#2a3038;--rule:#55606c;--c0:#4db2ee;--c1:#ff9248;--c2:#35cf9f;--c3:#ee8fcb;--c4:#e0c341;\
--c5:#9fc1e3;--c6:#b3a0ff;--c7:#c9c9c9}}
body{margin:0 auto;max-width:1000px;padding:24px 20px 60px;background:var(--paper);\
color:var(--ink);font:15px/1.5 system-ui,sans-serif}
h1{font-size:24px;margin:0 0 4px}h2{font-size:19px;margin:40px 0 4px}\
h3{font-size:15px;margin:26px 0 2px}h4{font-size:13px;margin:4px 0}
p{margin:4px 0 10px;color:var(--soft)}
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
grid-template-columns:repeat(auto-fill,minmax(min(100%,290px),1fr));margin:12px 0 18px}
.bars{overflow:visible}.bars text{fill:var(--ink);font:12px system-ui,sans-serif}
.bars text.title{font-weight:600;font-size:13px}.bars text.note{fill:var(--soft)}
.own{fill:var(--c0)}.other{fill:var(--rule)}
.bars line.range{stroke:var(--ink);stroke-width:1.2;opacity:.75}
.charts{display:grid;gap:12px 28px;\
grid-template-columns:repeat(auto-fill,minmax(min(100%,400px),1fr));margin:10px 0 16px}
.chart path.point{fill:var(--paper)}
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

/// The number of columns in a layout of the page, if the page is wide enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Columns {
    /// One.
    One,
    /// Two.
    Two,
}

/// A page to which elements are appended.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    title: String,
    body: String,
}

impl Page {
    /// An empty page with a title.
    pub(crate) fn new(title: &str) -> Self {
        Self {
            title: escape(title),
            body: String::new(),
        }
    }

    /// Appends a heading.
    pub(crate) fn heading(&mut self, text: &str) {
        self.element("h2", text);
    }

    /// Appends a smaller heading.
    pub(crate) fn caption(&mut self, text: &str) {
        self.element("h3", text);
    }

    /// Appends a paragraph.
    pub(crate) fn text(&mut self, text: &str) {
        self.element("p", text);
    }

    /// Appends a chart.
    pub(crate) fn chart(&mut self, chart: &Chart) {
        self.body.push_str(&chart.svg());
    }

    /// Begins a layout in columns. [`Self::next_part`] begins each cell, and [`Self::end`] ends the layout.
    pub(super) fn begin(&mut self, columns: Columns) {
        let class = match columns {
            Columns::One => "parts",
            Columns::Two => "parts two",
        };
        write!(self.body, "<div class=\"{class}\"><div>").ok();
    }

    /// Ends a cell of the column layout and begins the next one. The first cell may be empty.
    pub(super) fn next_part(&mut self) {
        self.body.push_str("</div>\n<div>");
    }

    /// Ends a layout in columns.
    pub(super) fn end(&mut self) {
        self.body.push_str("</div></div>\n");
    }

    /// Appends charts, beside each other if the page is wide enough.
    pub(super) fn charts(&mut self, charts: &[Chart]) {
        if charts.is_empty() {
            return;
        }
        self.body.push_str("<div class=\"charts\">\n");
        for chart in charts {
            self.body.push_str("<div>");
            self.element("h4", &chart.title);
            self.chart(chart);
            self.body.push_str("</div>\n");
        }
        self.body.push_str("</div>\n");
    }

    /// Appends groups of bars, beside each other if the page is wide enough.
    pub(super) fn bars(&mut self, groups: &[Group]) {
        if groups.is_empty() {
            return;
        }
        self.body.push_str("<div class=\"groups\">\n");
        for group in groups {
            self.body.push_str(&group.svg());
        }
        self.body.push_str("</div>\n");
    }

    /// Appends a command line.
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
        // Writing to a string cannot fail.
        write!(self.body, "<{kind}>{}</{kind}>", escape(text)).ok();
        if kind.starts_with(['h', 'p']) {
            self.body.push('\n');
        }
    }

    /// The complete HTML document.
    pub(crate) fn render(&self) -> String {
        let (title, body) = (&self.title, &self.body);
        format!(
            "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width\">\n<title>{title}</title>\n\
             <style>\n{STYLE}</style>\n</head>\n<body>\n<h1>{title}</h1>\n{body}</body>\n</html>\n"
        )
    }
}

/// A chart as an SVG file with the light colours of the page. It uses no CSS variables, because few programs other
/// than browsers support them.
pub(super) fn chart_file(chart: &Chart) -> String {
    let starts = [".chart", ".grid", ".mark", ".line", ".c0"];
    let lines = STYLE
        .lines()
        .filter(|line| starts.iter().any(|start| line.starts_with(start)));
    let mut style: String = lines.collect();
    let light = STYLE
        .lines()
        .take(1)
        .flat_map(|line| line.split([';', '}']));
    for (name, colour) in light.filter_map(|rule| rule.split_once(':')) {
        style = style.replace(&format!("var({name})"), colour);
    }
    let svg = chart
        .svg()
        .replacen("<svg", "<svg xmlns=\"http://www.w3.org/2000/svg\"", 1);
    svg.replacen('\n', &format!("\n<style>{style}</style>\n"), 1)
}

/// Escapes text for HTML.
pub(super) fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            _ => out.push(letter),
        }
    }
    out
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
        for colour in 0..COLOURS {
            assert_eq!(STYLE.matches(&format!("--c{colour}:#")).count(), 2);
            assert_eq!(STYLE.matches(&format!(".c{colour}{{")).count(), 1);
        }
    }
}
