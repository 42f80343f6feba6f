/// # JSONText
///
/// Reads JSON as bytes, without decoding it. So numbers keep their digits, and documents of any size can be read.
///
/// ```
///  foreign input ─▶ JSONScanner (grammar, UTF-8, depth) ──events──▶ a JSONSink, which keeps what it needs
///  valid JSON ────▶ JSONParts (where members and elements are) ───▶ JSONString (the value of a string)
/// ```
package enum JSONText {}
