/// # JSONText
///
/// Reads JSON as bytes, without decoding it. So numbers keep their digits, and documents of any size can be read.
///
/// ```
///  bytes ─▶ JSONScanner (grammar, UTF-8, depth) ──events──▶ a JSONSink, which keeps what it needs
/// ```
///
/// ``JSONParts`` uses it to find the members of an object. ``JSONString`` decodes a string that it has checked.
package enum JSONText {}
