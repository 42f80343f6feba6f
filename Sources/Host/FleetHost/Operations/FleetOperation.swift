import AMQPClient
import FleetConfiguration
import FleetModel
import FleetPages
import FleetStore
import FleetWeb
import HTTPTypes
import Hummingbird

/// Something that an operator asks of the fleet, written once for all entrances. The value is the request.
///
/// ```
///  command ── perform ─┬─ GAIA_URL and GAIA_TOKEN ──▶ route ─┐
///                      └─────────────────────────────────────┼─▶ check ─▶ Activity ─▶ run ─▶ Answer
///  page ───── Action ────────────────────────────────────────┘
/// ```
///
/// To refuse a request, throw a ``Problem`` or a ``ProcessFailure``. Each entrance converts it to what it needs.
package protocol FleetOperation: Codable, Sendable {
    associatedtype Answer: Codable & Sendable

    static var endpoint: Endpoint { get }
    /// Its line under Activity. Nil if it only reads.
    var change: Change? { get }
    /// Refuses a request before it is recorded, for example because a grant for its target is missing.
    func check(in context: OperationContext) async throws
    /// It must be safe to repeat.
    func run(in context: OperationContext) async throws -> Answer
    /// What has happened, in a sentence. Nil if nothing was changed.
    func outcome(of answer: Answer) -> String?
    /// The default is 200 with the answer as JSON.
    func response(_ answer: Answer) throws -> Response
}

extension FleetOperation {
    package var change: Change? { nil }
    package func check(in _: OperationContext) async throws {}
    package func outcome(of _: Answer) -> String? { "Done." }
    package func response(_ answer: Answer) throws -> Response { .json(.ok, try Self.json(answer)) }

    package static func json(_ answer: Answer) throws -> [UInt8] {
        Array(try ((answer as? RawJSON)?.text ?? PayloadCoding.encode(answer)).utf8)
    }

    /// Checks the request, records a change, and runs it.
    package func perform(in context: OperationContext) async throws -> Answer {
        try await check(in: context)
        // What users do with their own jobs is the traffic of an application, and would put their ids on record.
        guard let change, context.confinedUser == nil, !change.isTraffic || context.has(.operate) else {
            return try await run(in: context)
        }
        return try await context.store.record(change, by: context.actorAndEntrance, outcome: outcome) {
            try await run(in: context)
        }
    }
}

/// How an operation is reached over HTTP.
package struct Endpoint: Sendable {
    let method: HTTPRequest.Method
    let path: String
    let needs: Need
    let tag: APITag
    let text: String
    let id: String?
    /// The members of the request that a client can send.
    let members: APIMembers
    let returns: APISchema?
    let notes, answerHeaders: APIMembers
    let statuses: [Int: APISchema]
    let errors: [Int]

    /// The types of the request and of the answer give their schemas. For the other parameters, see `RouteDescription`.
    ///
    /// - Parameters:
    ///   - path: `{name}` stands for the member of the request with this name, which must be a string.
    ///   - id: the default is the name of the operation's type.
    ///   - members: each with a description, or with a schema that says more than its type. Those that are not in the path are in the
    ///     query for GET and DELETE, and otherwise in the body.
    ///   - returns: replaces the schema of the answer.
    ///   - notes: about the members of the answer; see `APISchema.of`.
    package init(
        _ method: HTTPRequest.Method, _ path: String, needs: Need, _ tag: APITag, _ text: String, id: String? = nil,
        members: APIMembers = [:], returns: APISchema? = nil, notes: APIMembers = [:], answerHeaders: APIMembers = [:],
        statuses: [Int: APISchema] = [:], errors: [Int] = []
    ) {
        (self.method, self.path, self.needs, self.tag, self.text, self.id) = (method, path, needs, tag, text, id)
        (self.members, self.returns, self.notes, self.answerHeaders) = (members, returns, notes, answerHeaders)
        (self.statuses, self.errors) = (statuses, errors)
    }

    var hasBody: Bool { method != .get && method != .delete }
    var segments: [String] { path.split(separator: "/").map { String($0) } }
    var placeholders: [String] { segments.filter { $0.hasPrefix("{") }.map { String($0.dropFirst().dropLast()) } }
}

/// What an operation can use.
package struct OperationContext: Sendable {
    package let settings: FleetConfiguration
    package let store: FleetStore
    /// Nil for a command with its own connections. Only its database role limits it.
    package let caller: Caller?
    private let broker: AMQPConfiguration?
    /// Only for requests to the API.
    var unfinished: UnfinishedJobs?
    /// Only for pages. They hide their hidden types also from callers who can read them.
    package var pages: PageSettings?

    package init(settings: FleetConfiguration, store: FleetStore, caller: Caller?, amqp: AMQPConfiguration? = nil) {
        (self.settings, self.store, self.caller, broker) = (settings, store, caller, amqp)
    }

    /// Who asks, for people.
    package var actor: String { caller.map { $0.user == nil ? $0.name : $0.principal } ?? FleetStore.commandActor }

    fileprivate var actorAndEntrance: String { caller == nil ? actor : "\(actor) (API)" }

    /// Shows a change under Activity that has already happened.
    package func record(_ change: Change, outcome: String) async throws {
        try await store.record(change, by: actorAndEntrance, outcome: { _ in outcome }) {}
    }

    package var confinedUser: String? { caller?.confinedUser }

    package func amqp() throws -> AMQPConfiguration { try broker ?? settings.amqp("gaia") }

    package func has(_ grant: Grant) -> Bool { caller?.has(grant) ?? true }
    package func require(_ grant: Grant) throws { try caller?.require(grant) }

    /// Whether the caller must not see the payloads, outputs and error messages of others' jobs of a type or a subsystem.
    package func hides(_ type: String) -> Bool {
        if let pages { return pages.hides(type) }
        guard let caller, confinedUser != nil || !caller.has(Grant("read", type)) else { return false }
        // The process has checked these settings when it started.
        guard let pages = try? settings.settings(PageSettings.self) else { return true }
        return pages.hiding(settings.features.all.flatMap(\.privateTypes), from: caller).hides(type)
    }
}

/// A line under Activity.
package struct Change: Sendable {
    let verb, target: String
    let isTraffic: Bool

    /// - Parameter isTraffic: whether applications do this all the time. Then it is recorded only for operators.
    package init(_ verb: String, on target: String, isTraffic: Bool = false) {
        (self.verb, self.target, self.isTraffic) = (verb, target, isTraffic)
    }
}

extension FleetStore {
    static let commandActor = "command"

    /// Shows under Activity what a command does that is not a ``FleetOperation``.
    @discardableResult
    package func recordCommand<Value>(
        _ verb: String, on target: String, _ body: () async throws -> Value
    ) async throws -> Value {
        try await record(Change(verb, on: target), by: Self.commandActor, outcome: { _ in "Done." }, body)
    }

    /// The line is written first, so no change is missing if the process dies. Its outcome then stays unknown.
    fileprivate func record<Value>(
        _ change: Change, by actor: String, outcome: (Value) -> String?, _ body: () async throws -> Value
    ) async throws -> Value {
        let target = String(String.UnicodeScalarView(change.target.unicodeScalars.prefix(300).filter { $0 != "\0" }))
        let id = try await beginAction(change.verb, on: target, by: actor)
        let value: Value
        do { value = try await body() } catch {
            if Problem(refusal: error)?.status.kind == .clientError { try await endAction(id, outcome: "Refused.") }
            throw error
        }
        try await endAction(id, outcome: outcome(value) ?? "Nothing was changed.")
        return value
    }
}
