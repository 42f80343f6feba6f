/// # FleetMCP
///
/// A server for the Model Context Protocol, through which a model calls tools. It knows no tool itself: features bring them.
///
/// ```
///  model's client ◀─▶ StandardStreams ◀─▶ MCPServer ─▶ MCPTool ─▶ MCPContext.send ─▶ gaia web
/// ```
enum FleetMCP {}
