import FleetModel
import FleetStore
import Foundation
import HTTPTypes

/// A resource of the HTTP interface.
enum Resource: Sendable, Equatable {
    case health, description, jobs
    case job(JobIdentity)
    case schedules
    case schedule(String)
    case scheduleRun(String)
    case pull(PullResource)
    case events, webSocket, connections, liveModule
    /// One service, or all.
    case services(String?)
    case instance(service: String, name: String)
    case gateway(GatewayResource)
    case memory(MemoryRequest.Resource)

    var methods: [HTTPRequest.Method] {
        switch self {
        case .health, .description, .schedules, .pull(.sessions), .webSocket, .connections, .liveModule: [.get, .head]
        case .events: [.get, .post]
        case .jobs, .scheduleRun, .pull, .gateway(.run): [.post]
        case .services, .gateway: [.get, .head]
        case .instance: [.put, .delete]
        case .job, .schedule: [.get, .head, .delete]
        case .memory(let resource): resource.methods
        }
    }

    /// The path with placeholders.
    var route: String {
        switch self {
        case .health: "/healthz"
        case .description: "/openapi.json"
        case .jobs: "/v1/jobs"
        case .events: "/v1/events"
        case .webSocket: "/ws"
        case .connections: "/connections"
        case .liveModule: "/gaia-live.js"
        case .job: "/v1/jobs/{subsystem}/{key}"
        case .schedules: "/v1/schedules"
        case .schedule: "/v1/schedules/{name}"
        case .scheduleRun: "/v1/schedules/{name}/run"
        case .services(let name): name == nil ? "/v1/services" : "/v1/services/{service}"
        case .instance: "/v1/services/{service}/{instance}"
        case .gateway(.run): "/gateway/run/{type}"
        case .gateway(.job): "/gateway/jobs/{subsystem}/{key}"
        case .gateway(.status): "/gateway/status"
        case .memory(let resource): resource.route
        case .pull(.sessions): "/v1/sessions"
        case .pull(.workers): "/v1/workers"
        case .pull(.worker(_, let verb)): "/v1/workers/{worker}/\(verb)"
        }
    }

    /// The query parameters of a method. Others are an error, so that a misspelt name is noticed.
    func parameters(_ method: HTTPRequest.Method) -> [String] {
        switch (self, method) {
        case (.jobs, .post), (.job, .get), (.job, .head), (.pull(.worker(_, .claim)), _): ["wait"]
        case (.services, _), (.gateway(.run), _), (.gateway(.job), _): ["wait"]
        case (.job, .delete): ["reason"]
        case (.schedules, _): ["after", "limit"]
        case (.connections, _): ["after", "limit", "user"]
        case (.events, _): ["topic"]
        case (.webSocket, _): ["access_token"]
        case (.memory(let resource), _): resource.parameters(method)
        default: []
        }
    }
}

/// A resource of the pull protocol. It needs an access token, and not `http.token`.
enum PullResource: Sendable, Equatable {
    case sessions, workers
    case worker(Int64, PullVerb)
}

/// The path and the query of a request. Ambiguous ones are rejected.
struct RequestTarget: Sendable, Equatable {
    /// The decoded segments of the path.
    let segments: [String]
    let query: [String: String]

    var path: String { "/" + segments.joined(separator: "/") }

    init(_ raw: String?) throws(Problem) {
        guard let raw, raw.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F && $0 != UInt8(ascii: "#") }) else {
            throw .badRequest("the request target can contain only visible ASCII characters; percent-encode the others")
        }
        var rest = raw[...]
        // The absolute form, which clients send to proxies.
        for scheme in ["http://", "https://"] where rest.lowercased().hasPrefix(scheme) {
            rest = rest.dropFirst(scheme.count).drop { $0 != "/" && $0 != "?" }
        }
        let parts = rest.split(separator: "?", maxSplits: 1, omittingEmptySubsequences: false)
        guard let path = parts.first, path.hasPrefix("/") else {
            throw .badRequest("the request target must be a path that begins with '/'")
        }
        var segments: [String] = []
        for segment in path.dropFirst().split(separator: "/", omittingEmptySubsequences: false) {
            segments.append(try Self.decode(segment, "the path"))
        }
        self.segments = segments
        query = try Self.read(query: parts.count == 2 ? parts[1] : "")
    }

    /// Reads a query, or the body of a form.
    static func read(query: Substring) throws(Problem) -> [String: String] {
        var values: [String: String] = [:]
        for part in query.split(separator: "&") {
            let halves = part.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
            // '+' means a space, as in HTML forms.
            let name = try decode(Substring(halves[0].replacing("+", with: "%20")), "the query")
            let value =
                halves.count == 2 ? try decode(Substring(halves[1].replacing("+", with: "%20")), "the query") : ""
            guard values.updateValue(value, forKey: name) == nil else {
                throw .badRequest("the query parameter '\(name.prefix(100))' is given twice; remove one")
            }
        }
        return values
    }

    /// Undoes percent-encoding.
    private static func decode(_ text: Substring, _ place: String) throws(Problem) -> String {
        // Foundation would drop U+FEFF at the start, and so name another job.
        guard let decoded = ("-" + text).removingPercentEncoding else {
            throw .badRequest(
                "\(place) has a '%' without two hexadecimal digits after it (write % as %25), or encoded bytes "
                    + "that are not UTF-8")
        }
        return String(decoded.unicodeScalars.dropFirst())
    }

    // MARK: Meaning

    /// Whether it needs no token.
    var isPublic: Bool { [["healthz"], ["openapi.json"], ["gaia-live.js"], ["ws"]].contains(segments) }

    var isEvents: Bool { segments == ["v1", "events"] }

    /// Whether pages of other origins can use it.
    var isCrossOrigin: Bool { isPull || isEvents || segments == ["gaia-live.js"] }

    /// Whether it belongs to the pull protocol.
    var isPull: Bool { segments.starts(with: ["v1", "workers"]) || segments.starts(with: ["v1", "sessions"]) }

    var isRegistry: Bool { segments.starts(with: ["v1", "services"]) }

    /// Whether it takes an access token as well as `http.token`.
    var takesBothTokens: Bool { isRegistry || segments.first == "memories" }

    /// Whether only gateways can use it.
    var isGateway: Bool { segments.first == "gateway" }

    func resource() throws(Problem) -> Resource {
        switch (segments.first, segments.dropFirst().first, segments.count) {
        case ("healthz", _, 1): return .health
        case ("openapi.json", _, 1): return .description
        case ("ws", _, 1): return .webSocket
        case ("connections", _, 1): return .connections
        case ("gaia-live.js", _, 1): return .liveModule
        case ("v1", "events", 2): return .events
        case ("v1", "jobs", 2): return .jobs
        case ("v1", "jobs", 4):
            guard JobType.isSubsystem(segments[2]) else {
                throw .badRequest(
                    "'\(segments[2].prefix(100))' is not a subsystem; use the first part of the job's type")
            }
            if let flaw = Job.flaw(inKey: segments[3]) { throw .badRequest(flaw) }
            return .job(JobIdentity(subsystem: segments[2], key: segments[3]))
        case ("v1", "jobs", 5...):
            throw Problem(.notFound, "the path of a job is /v1/jobs/SUBSYSTEM/KEY; write a '/' in its key as %2F")
        case ("v1", "schedules", 2): return .schedules
        case ("v1", "schedules", 3),
            ("v1", "schedules", 4) where segments[3] == "run":
            let name = segments[2]
            if let flaw = Job.flaw(inKey: name) { throw .badRequest(flaw) }
            guard name.utf8.count <= CronSchedule.nameBytesMax else {
                throw .badRequest("the name of a schedule can have at most \(CronSchedule.nameBytesMax) bytes")
            }
            return segments.count == 3 ? .schedule(name) : .scheduleRun(name)
        case ("memories", _, _): return .memory(try .init(segments.dropFirst()))
        case ("gateway", "memory", _): return .memory(try .init(segments.dropFirst(2)))
        case ("gateway", _, _): return .gateway(try GatewayResource(Array(segments.dropFirst())))
        case ("v1", "services", 2): return .services(nil)
        case ("v1", "services", 3...4):
            guard ServiceInstance.isService(segments[2]) else { throw .badRequest(ServiceInstance.serviceRule) }
            if segments.count == 3 { return .services(segments[2]) }
            guard ServiceInstance.isName(segments[3]) else { throw .badRequest(ServiceInstance.nameRule) }
            return .instance(service: segments[2], name: segments[3])
        case ("v1", "sessions", 2): return .pull(.sessions)
        case ("v1", "workers", 2): return .pull(.workers)
        case ("v1", "workers", 4):
            guard let id = Int64(segments[2]), id > 0, let verb = PullVerb(rawValue: segments[3]) else {
                let verbs = PullVerb.allCases.map(\.rawValue).joined(separator: ", ")
                throw Problem(
                    .notFound, "use /v1/workers/ID/VERB, with the number from the registration and one of \(verbs)")
            }
            return .pull(.worker(id, verb))
        default: throw Problem(.notFound, "this path does not exist; /openapi.json lists all paths")
        }
    }

    func checkParameters(_ known: [String]) throws(Problem) {
        for name in query.keys.sorted() where !known.contains(name) {
            let list = known.isEmpty ? "this resource has none" : "use " + known.joined(separator: ", ")
            throw .badRequest("there is no query parameter '\(name.prefix(100))'; \(list)")
        }
    }

    func text(_ name: String) -> String? { query[name] }

    func number(_ name: String, _ range: ClosedRange<Int>) throws(Problem) -> Int? {
        guard let text = query[name] else { return nil }
        guard !text.isEmpty, text.utf8.allSatisfy({ (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }),
            let number = Int(text), range.contains(number)
        else {
            throw .badRequest(
                "the query parameter '\(name)' must be a whole number from \(range.lowerBound) to \(range.upperBound)")
        }
        return number
    }
}
