//! Human-readable formatting of numbers and paragraphs.

use std::fmt;

/// Width of everything that is printed.
pub(crate) const COLUMNS: usize = 80;

/// A whole number with commas: `20,000`.
pub(crate) fn grouped(number: f64) -> String {
    indicatif::HumanCount(number.round() as u64).to_string()
}

/// A rate: like [`grouped`], but a small one keeps its fraction.
pub(crate) fn rate(per_second: f64) -> String {
    if per_second < 100.0 { short(per_second) } else { grouped(per_second) }
}

/// Three significant digits, without zeros at the end: `0.512`, `2.4`, `105`.
pub(crate) fn short(number: f64) -> String {
    let decimals = [100.0, 10.0, 1.0].iter().take_while(|&&limit| number < limit).count();
    if decimals == 0 {
        return grouped(number);
    }
    format!("{number:.decimals$}").trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// A latency with its unit: `2.4 ms`, `1.25 s`.
pub(crate) fn duration(ms: f64) -> String {
    if ms < 1000.0 { format!("{} ms", short(ms)) } else { format!("{} s", short(ms / 1000.0)) }
}

/// A count in at most `width` columns, which are five or more: `123456`, else `123k` or `12M`.
pub(crate) fn count_within(count: u64, width: usize) -> String {
    let mut scaled = count;
    for unit in ["", "k", "M", "G", "T"] {
        let text = format!("{scaled}{unit}");
        if text.len() <= width {
            return text;
        }
        scaled /= 1000;
    }
    format!("{}E", scaled / 1000)
}

/// `1 request`, `2,000 requests`.
pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", grouped(count as f64), if count == 1 { "" } else { "s" })
}

/// Writes `text` in lines that fit; all but the first begin with `indent`.
pub(crate) fn paragraph(f: &mut fmt::Formatter<'_>, indent: &str, text: &str) -> fmt::Result {
    // Servers and files supply some of the text, and must not steer the terminal.
    let text = text.replace(char::is_control, " ");
    // A number stays in one line with its unit.
    let text = text.replace(" %", "\u{a0}%").replace(" ms", "\u{a0}ms");
    let options = textwrap::Options::new(COLUMNS)
        .subsequent_indent(indent)
        .word_splitter(textwrap::WordSplitter::NoHyphenation);
    writeln!(f, "{}", textwrap::fill(&text, options).replace('\u{a0}', " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_keep_the_digits_that_matter() {
        let cases = [(0.0, "0 ms"), (0.5123, "0.512 ms"), (2.4, "2.4 ms"), (99.97, "100 ms")];
        for (ms, want) in cases.into_iter().chain([(10.0, "10 ms"), (1250.0, "1.25 s")]) {
            assert_eq!(duration(ms), want);
        }
        assert_eq!([rate(0.5), rate(19_999.6)], ["0.5", "20,000"]);
        let counts = [99_999, 123_456, 12_345_678, u64::MAX].map(|count| count_within(count, 5));
        assert_eq!(counts, ["99999", "123k", "12M", "18E"]);
    }
}
