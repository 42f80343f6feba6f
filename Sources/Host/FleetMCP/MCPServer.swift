import FleetModel
import Synchronization

/// Serves tools by the Model Context Protocol: JSON-RPC 2.0, with one message in each line. It knows nothing about tasks.
///
/// Tool calls run concurrently, so pings and cancellations work while a call waits.
package final class MCPServer: Sendable {
    /// In these versions, the client begins with `initialize`. The newest is first.
    private static let handshakeVersions = ["2025-11-25", "2025-06-18", "2025-03-26", "2024-11-05"]
    /// In this version, each request names the version and the client in `_meta`.
    private static let statelessVersion = "2026-07-28"
    private static let versions = JSONValue.array(([statelessVersion] + handshakeVersions).map { .string($0) })
    private static let identity = JSONValue.object(["name": .string("gaia"), "version": .string(FleetModel.version)])
    /// The most tool calls at once.
    private static let callsMax = 16

    private let streams: StandardStreams
    private let instructions: String
    private let tools: [MCPTool]
    private let onClient: @Sendable (String?) async -> Void
    /// The running calls by their ids. Finishing a continuation cancels its call.
    private let calls = Mutex<[RawJSON: AsyncStream<Void>.Continuation]>([:])

    /// - Parameter onClient: called before each request is answered, except pings. It gets the client's name, if the request has it.
    package init(
        streams: StandardStreams, instructions: String, tools: [MCPTool],
        onClient: @escaping @Sendable (String?) async -> Void
    ) {
        (self.streams, self.instructions, self.tools, self.onClient) = (streams, instructions, tools, onClient)
    }

    /// A JSON-RPC error.
    private struct Failure: Error {
        enum Code: Int {
            case parse = -32700
            case request = -32600
            case method = -32601
            case parameters = -32602
            case server = -32603
            case version = -32022
        }

        var members: [String: JSONValue]

        init(_ code: Code, _ message: String, data: JSONValue? = nil) {
            members = ["code": .number(Double(code.rawValue)), "message": .string(message)]
            members["data"] = data
        }
    }

    private struct Request {
        /// Kept as text, so that a large number is not rounded.
        let id: RawJSON
        let method: String
        let parameters: RawJSON?

        func meta(_ name: String) -> RawJSON? { parameters?["_meta"]?["io.modelcontextprotocol/\(name)"] }
        var isStateless: Bool { method == "server/discover" || meta("protocolVersion")?.string == statelessVersion }
    }

    /// Answers requests until the input ends or the task is cancelled. Then it cancels the running calls.
    package func run() async {
        await withDiscardingTaskGroup { group in
            var buffer: ArraySlice<UInt8> = []
            while let line = await streams.readLine(buffer: &buffer) {
                var id: RawJSON?
                do {
                    guard let request = try read(line, id: &id) else { continue }
                    try await accept(request)
                    if request.method == "tools/call" {
                        let (tool, cancellation) = try admit(request)
                        group.addTask { await self.call(tool, request, until: cancellation) }
                    } else {
                        await respond(to: request, try result(of: request))
                    }
                } catch {
                    await send("error", (error as? Failure ?? Failure(.server, "\(error)")).members, id: id)
                }
            }
            group.cancelAll()
        }
    }

    /// Returns nil if the line needs no response. Sets `id` as soon as it is known, for errors.
    private func read(_ line: StandardStreams.Line, id: inout RawJSON?) throws -> Request? {
        guard case .text(let bytes) = line else {
            throw Failure(.request, "a message can have at most \(StandardStreams.lineBytesMax) bytes")
        }
        if bytes.allSatisfy(" \t\r".utf8.contains) { return nil }
        let message: RawJSON
        do { message = try RawJSON(bytes) } catch { throw Failure(.parse, "\(error)") }
        // An error about a response could start an endless exchange of errors.
        if message["method"] == nil, message["result"] != nil || message["error"] != nil { return nil }
        if let given = message["id"] {
            guard given.string != nil || Double(given.text) != nil else {
                throw Failure(.request, "'id' must be a string or a number")
            }
            id = given
        }
        guard message["jsonrpc"]?.string == "2.0", let method = message["method"]?.string else {
            throw Failure(.request, #"a request must be one object with "jsonrpc": "2.0" and a "method""#)
        }
        if let id { return Request(id: id, method: method, parameters: message["params"]) }
        if method == "notifications/cancelled", let call = message["params"]?["requestId"] {
            calls.withLock { $0[call] }?.finish()
        }
        return nil
    }

    private func accept(_ request: Request) async throws {
        if let version = request.meta("protocolVersion")?.string,
            Self.versions.array?.contains(.string(version)) != true
        {
            throw Failure(
                .version, "this protocol version is not supported",
                data: .object(["requested": .string(version), "supported": Self.versions]))
        }
        if request.method == "ping" { return }
        await onClient((request.meta("clientInfo") ?? request.parameters?["clientInfo"])?["name"]?.string)
    }

    private func result(of request: Request) throws -> [String: JSONValue] {
        var result: [String: JSONValue] = [
            "capabilities": .object(["tools": .object([:])]), "instructions": .string(instructions),
        ]
        switch request.method {
        case "ping": return [:]
        case "initialize":
            let wanted = request.parameters?["protocolVersion"]?.string
            result["protocolVersion"] = .string(
                Self.handshakeVersions.first { $0 == wanted } ?? Self.handshakeVersions[0])
            result["serverInfo"] = Self.identity
        case "server/discover": result["supportedVersions"] = Self.versions
        case "tools/list": result = ["tools": .array(try tools.map { try $0.listing })]
        default:
            throw Failure(.method, "there is no method '\(request.method.prefix(100))'; this server has only tools")
        }
        if request.isStateless { result.merge(["ttlMs": .number(0), "cacheScope": .string("private")]) { $1 } }
        return result
    }

    // MARK: Tool calls

    private func admit(_ request: Request) throws -> (MCPTool, cancellation: AsyncStream<Void>) {
        let name = request.parameters?["name"]?.string
        guard let tool = tools.first(where: { $0.name == name }) else {
            throw Failure(.parameters, "'name' must be one of \(tools.map(\.name).joined(separator: ", "))")
        }
        let (cancellation, continuation) = AsyncStream.makeStream(of: Void.self)
        try calls.withLock { calls in
            guard calls[request.id] == nil else { throw Failure(.request, "a running call has this id; use a new one") }
            guard calls.count < Self.callsMax else {
                throw Failure(.server, "\(Self.callsMax) calls are running; wait until one has ended")
            }
            calls[request.id] = continuation
        }
        return (tool, cancellation)
    }

    /// A cancelled call gets no response.
    private func call(_ tool: MCPTool, _ request: Request, until cancellation: AsyncStream<Void>) async {
        let result = await withTaskGroup(of: [String: JSONValue]?.self) { group -> [String: JSONValue]? in
            group.addTask { await tool.call(request.parameters?["arguments"]) }
            group.addTask {
                for await _ in cancellation {}
                return nil
            }
            defer { group.cancelAll() }
            return await group.next() ?? nil
        }
        if let result, !Task.isCancelled { await respond(to: request, result) }
        calls.withLock { $0[request.id] = nil }
    }

    // MARK: Responses

    private func respond(to request: Request, _ result: [String: JSONValue]) async {
        var result = result
        if request.isStateless {
            result["resultType"] = .string("complete")
            result["_meta"] = .object(["io.modelcontextprotocol/serverInfo": Self.identity])
        }
        await send("result", result, id: request.id)
    }

    private func send(_ kind: String, _ members: [String: JSONValue], id: RawJSON?) async {
        await streams.writeLine(
            #"{"jsonrpc":"2.0","id":\#(id?.text ?? "null"),"\#(kind)":\#(JSONValue.object(members).text())}"#)
    }
}
