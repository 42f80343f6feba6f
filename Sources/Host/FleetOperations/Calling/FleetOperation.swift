import AMQPClient
import Digests
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore
import FleetWeb
import HTTPTypes
import Hummingbird

/// Something that an operator asks of the fleet, written once for all entrances. The value is the request.
///
/// ```
///  command ── perform ─┬─ GAIA_URL and GAIA_TOKEN ──▶ route ─┐
///                      └─────────────────────────────────────┼─▶ check ─▶ run ─▶ Answer
///  page ───── Action ────────────────────────────────────────┘
/// ```
///
/// In JSON, the properties of a request and its answer are in snake case. So write `processId`, and give no `CodingKeys` with `_`.
///
/// To refuse a request, throw a ``Problem`` or a ``ProcessFailure``. Each entrance converts it to what it needs.
package protocol FleetOperation: Codable, Sendable {
    associatedtype Answer: Codable & Sendable

    static var endpoint: Endpoint { get }
    /// Refuses a request before it is recorded, for example because a grant for its target is missing.
    func check(in context: OperationContext) async throws
    func run(in context: OperationContext) async throws -> Answer
    /// Checks the request and runs it. Do not implement this.
    func perform(in context: OperationContext) async throws -> Answer
    /// For a command without `GAIA_URL`. The default connects to the database, and checks its schema first.
    func performDirectly(_ settings: FleetConfiguration) async throws -> Answer
    /// The default is 200 with the answer as JSON.
    func response(_ answer: Answer) throws -> Response
}

/// An operation that changes something. It runs once for each request id, in one transaction with its line under Activity: see
/// `FleetStore.once`. Its answer is stored for repeats, so it must have no content of a job and no personal data.
package protocol ChangingOperation: FleetOperation {
    var change: Change { get }
    /// The job that it changes, as the caller has named it. Then changes to the job and to its run keep their order.
    var changedJob: JobIdentity? { get }
    /// What has happened, in a sentence. Nil if nothing was changed.
    func outcome(of answer: Answer) -> String?
}

/// The answer to a change that has only its line under Activity to tell.
package struct ChangeSummary: Codable, Sendable {
    package let summary: String

    package init(_ summary: String) { self.summary = summary }
}

extension FleetOperation {
    package func check(in _: OperationContext) async throws {}
    package func response(_ answer: Answer) throws -> Response { .json(.ok, try Self.json(answer)) }

    package static func json(_ answer: Answer) throws -> [UInt8] {
        Array(try ((answer as? RawJSON)?.text ?? PayloadCoding.encode(answer, snakeCase: true)).utf8)
    }

    package func perform(in context: OperationContext) async throws -> Answer { try await checkAndRun(in: context) }

    package func performDirectly(_ settings: FleetConfiguration) async throws -> Answer {
        try await settings.withMigratedStore("gaia") { store in
            try await perform(in: OperationContext(settings: settings, store: store, caller: nil))
        }
    }

    fileprivate func checkAndRun(in context: OperationContext) async throws -> Answer {
        try await retryingOnce {
            try await check(in: context)
            return try await runWithinShare(in: context)
        }
    }

    func runWithinShare(in context: OperationContext) async throws -> Answer {
        let portion = try context.caller.flatMap { try Self.endpoint.share?.take(for: $0) }
        defer { portion?.giveBack() }
        return try await run(in: context)
    }
}

extension ChangingOperation {
    package var changedJob: JobIdentity? { nil }
    package func outcome(of answer: Answer) -> String? { (answer as? ChangeSummary)?.summary ?? "Done." }

    package func perform(in context: OperationContext) async throws -> Answer {
        // A request can contain a secret, which must not reach the database's log.
        var request = context.request(
            content: Digest.sha256(RawJSON(unchecked: try PayloadCoding.encode(self)).sortedText))
        request.isFromOperator = context.has(.operate)
        if change.isTraffic, !request.isFromOperator {
            if context.requestID == nil { return try await checkAndRun(in: context) }
            request.actor = nil
        }
        func attempt() async throws -> Answer {
            try await context.store.perform(
                change, for: request, check: { try await prepare(&$0, in: context) }, problem: { Problem(refusal: $0) },
                outcome: outcome
            ) { _ in try await runWithinShare(in: context) }
        }
        // The store repeats only atomic changes. A second try starts from the beginning, because it can be late by now.
        return try await change.isAtomic ? attempt() : retryingOnce(attempt)
    }

    /// Checks the request, and completes the scope of its change.
    func prepare(_ change: inout Change, in context: OperationContext) async throws {
        try await check(in: context)
        guard let changedJob else { return }
        let (identity, record) = try await context.job(changedJob.subsystem, changedJob.key)
        (change.job, change.scope, change.parent) = (identity, identity.description, record?.run.map { "run \($0)" })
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
    let returns: JSONSchema?
    let notes, answerHeaders: APIMembers
    let statuses: [Int: JSONSchema]
    let errors: [Int]
    let timeout: Duration
    let share: Share?

    /// The types of the request and of the answer give their schemas. For the other parameters, see `RouteDescription`.
    ///
    /// - Parameters:
    ///   - path: `{name}` stands for the member of the request with this name, which must be a string.
    ///   - id: the default is the name of the operation's type.
    ///   - members: each with a description, or with a schema that says more than its type. Those that are not in the path are in the
    ///     query for GET and DELETE, and otherwise in the body.
    ///   - returns: replaces the schema of the answer.
    ///   - notes: about the members of the answer; see `JSONSchema.of`.
    ///   - timeout: how long a command waits for the answer.
    ///   - share: bounds how many requests run at once, if each costs much.
    package init(
        _ method: HTTPRequest.Method, _ path: String, needs: Need, _ tag: APITag, _ text: String, id: String? = nil,
        members: APIMembers = [:], returns: JSONSchema? = nil, notes: APIMembers = [:], answerHeaders: APIMembers = [:],
        statuses: [Int: JSONSchema] = [:], errors: [Int] = [], timeout: Duration = RemoteFleet.timeout,
        share: Share? = nil
    ) {
        (self.method, self.path, self.needs, self.tag, self.text, self.id) = (method, path, needs, tag, text, id)
        (self.members, self.returns, self.notes, self.answerHeaders) = (members, returns, notes, answerHeaders)
        (self.statuses, self.errors, self.timeout, self.share) = (statuses, errors, timeout, share)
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
    /// Only for requests to the API that have one.
    var requestID: ChangeID?
    /// Only for requests to the API that need rates, which take several readings.
    var watch: OnDemand<StatusWatch>?
    package var access = JobAccess.trusted

    package init(settings: FleetConfiguration, store: FleetStore, caller: Caller?, amqp: AMQPConfiguration? = nil) {
        (self.settings, self.store, self.caller, broker) = (settings, store, caller, amqp)
        if let caller { access = settings.access(of: caller) }
    }

    /// Who asks, for people.
    package var actor: String { caller?.name ?? ChangeRequest.command }
    package var user: String? { caller?.user }

    package func amqp() throws -> AMQPConfiguration { try broker ?? settings.amqp("gaia") }
    package func has(_ grant: Grant) -> Bool { caller?.has(grant) ?? true }
    package func require(_ grant: Grant) throws { try caller?.require(grant) }

    package func request(content: String) -> ChangeRequest {
        // What users do with their own jobs is the traffic of an application, and would put their ids on record.
        let actor = user != nil ? nil : caller == nil ? actor : "\(actor) (API)"
        return ChangeRequest(
            requestID ?? .untimed(), from: caller?.principal ?? ChangeRequest.command, actor: actor, content: content)
    }
}

extension FleetConfiguration {
    /// What a caller can see of jobs, over HTTP and in events.
    package func access(of caller: Caller, isPage: Bool = false) -> JobAccess {
        var pages = PageSettings()
        // The process has checked these settings when it started.
        do { pages = try settings(PageSettings.self).following(shared.fleetWide) } catch { pages.hiddenTypes = ["all"] }
        var access = pages.access(of: caller, privateTypes: features.all.flatMap(\.privateTypes), isPage: isPage)
        access.internalTypes = features.all.flatMap(\.internalTypes)
        access.keyPrefix = caller.user.map { _ in caller.ownKey("") }
        return access
    }
}
