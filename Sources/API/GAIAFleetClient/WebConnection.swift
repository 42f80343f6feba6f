import Credentials
import CurlClient
import FleetModel
import GAIAFleetJobs
import Synchronization

/// Sends requests to `gaia web` with a token, and repeats each until the fleet itself has answered.
///
/// All copies of a request have the same ``ChangeID``, so it takes effect at most once.
package struct WebConnection: Sendable, CustomReflectable {
    /// The fleet has refused the request, or only a proxy has answered.
    package struct Failure: Error, CustomStringConvertible {
        package let status: Int
        /// The fleet's answer (RFC 9457). Nil if a proxy has answered, which says nothing about the request.
        package let problem: RawJSON?
        package let description: String
        /// The fleet's time, in milliseconds since 1970.
        fileprivate var fleetTime: Int64?

        /// Whether the same request can succeed later.
        package var isTemporary: Bool { status >= 500 || status == 408 || status == 429 }
    }

    private let urls: [String]
    private let token: Credential
    private let curl: CurlMulti
    private let isHopeless: @Sendable (any Error) -> Bool
    /// How long to repeat a request; nil for as long as its task runs.
    package var patience: Duration?
    /// How long one try can take, in addition to the time for which the server holds it.
    package var timeout: Duration

    private static let answerBytesMax = 256 << 20
    /// The longest `wait` that the API takes.
    private static let waitSecondsMax = 60
    /// A longer `Retry-After` counts as this.
    private static let pauseMax = Duration.seconds(60)

    /// - Parameters:
    ///   - urls: the addresses of one or more `gaia web` processes. Each repeat goes to the next one.
    ///   - isHopeless: returns true for the errors after which the request is not repeated.
    package init(
        urls: [String], token: Credential, curl: CurlMulti, patience: Duration?, timeout: Duration,
        isHopeless: @escaping @Sendable (any Error) -> Bool
    ) {
        precondition(!urls.isEmpty, "a connection needs an address")
        self.urls = urls.map { $0.hasSuffix("/") ? String($0.dropLast()) : $0 }
        (self.token, self.curl, self.isHopeless) = (token, curl, isHopeless)
        (self.patience, self.timeout) = (patience, timeout)
    }

    /// Keeps the token out of `dump` and string interpolation.
    package var customMirror: Mirror { Mirror(self, children: ["urls": urls]) }

    package static func isHTTP(_ url: String) -> Bool {
        ["http://", "https://"].contains { url.lowercased().hasPrefix($0) }
    }

    /// - Parameter wait: for how many seconds the server can hold the request.
    /// - Returns: the answer. It is not normalised, so that outputs stay as their handlers wrote them.
    /// - Throws: ``Failure`` or `CurlError`.
    package func send(_ method: String, _ path: String, body: [UInt8]? = nil, wait: Int = 0) async throws -> RawJSON {
        let request = CurlRequest(
            method: method, url: path + (wait > 0 ? "?wait=\(wait)" : ""),
            headers: [("Content-Type", "application/json")], body: body,
            timeout: min(timeout + .seconds(wait), CurlRequest.maxTimeout), maxResponseBytes: Self.answerBytesMax)
        // The requests of a worker need no id, because its epoch and its tokens fence them.
        if path.hasPrefix("/v1/workers") { return try await answer(to: request, id: nil) }
        let sentAt = WallClock.milliseconds
        do {
            return try await answer(to: request, id: ChangeID(sentAt: sentAt))
        } catch {
            // If our clock is wrong, the request may only seem late. So we try once more, by the fleet's clock.
            guard let failure = error as? Failure, failure.problem?["code"]?.string == "late_request",
                let now = failure.fleetTime
            else { throw error }
            return try await answer(to: request, id: ChangeID(sentAt: sentAt + now - WallClock.milliseconds))
        }
    }

    private func answer(to relative: CurlRequest, id: ChangeID?) async throws -> RawJSON {
        var request = relative
        if let id { request.headers.append((ChangeID.header, id.description)) }
        let start = ContinuousClock.now
        var (tries, notBefore) = (0, start)
        let loop = RetryLoop(cap: .seconds(1), limit: patience)
        func givesUp(_ error: any Error) -> Bool {
            isHopeless(error) || patience.map { notBefore - start > $0 } == true
        }
        return try await loop(isHopeless: givesUp) {
            if notBefore > .now { try await Task.sleep(until: notBefore) }
            let url = urls[tries % urls.count]
            request.url = url + relative.url
            tries += 1
            let response = try await perform(request)
            let answered = "\(url) answered \(response.status)"
            let fleetTime = response.header("X-Gaia-Fleet").flatMap { Int64($0) }
            // A 429 is about our token, also if a proxy sends it. After other errors, another address may answer at once.
            if let pause = response.retryAfter, response.status == 429 || fleetTime != nil && urls.count == 1 {
                notBefore = .now + min(pause, Self.pauseMax)
            }
            guard let now = fleetTime else {
                throw Failure(status: 502, problem: nil, description: "\(answered), but not as gaia web does")
            }
            let json = RawJSON(
                unchecked: response.body.isEmpty ? "null" : String(decoding: response.body, as: UTF8.self))
            if response.status < 300 { return json }
            throw Failure(
                status: response.status, problem: json, description: json["detail"]?.string ?? answered, fleetTime: now)
        }
    }

    /// Adds the token. If that is refused and its file has another, tries that too.
    private func perform(_ request: CurlRequest) async throws -> CurlResponse {
        let used = token.value
        var authorized = request
        authorized.headers.append(("Authorization", "Bearer \(used)"))
        let response = try await curl.perform(authorized)
        if response.status == 401, token.reload() != used { return try await perform(request) }
        return response
    }

    // MARK: Bodies of any size

    /// Sends a request once, and passes the answer to `receiving` as it arrives, unless that is an error.
    ///
    /// - Parameter relative: its `url` is a path.
    /// - Throws: ``Failure``, `CurlError`, or the error of `receiving` or of the request's upload.
    package func stream(_ relative: CurlRequest, receiving: @Sendable (CurlPiece) async throws -> Void) async throws {
        var request = relative
        request.url = urls[0] + relative.url
        request.headers.append(("Authorization", "Bearer \(token.value)"))
        let refusal = Mutex<[UInt8]?>(nil)
        let response = try await curl.perform(request) { piece in
            let isRefused = refusal.withLock { (body: inout [UInt8]?) -> Bool in
                switch piece {
                case .head(let head): if head.status >= 300 || head.header("X-Gaia-Fleet") == nil { body = [] }
                case .bytes(let bytes): if let count = body?.count, count < 64 << 10 { body? += bytes }
                }
                return body != nil
            }
            if !isRefused { try await receiving(piece) }
        }
        guard let body = refusal.withLock({ $0 }) else { return }
        let answered = "\(urls[0]) answered \(response.status)"
        guard response.header("X-Gaia-Fleet") != nil, let json = try? RawJSON(body) else {
            throw Failure(status: 502, problem: nil, description: "\(answered), but not as gaia web does")
        }
        throw Failure(status: response.status, problem: json, description: json["detail"]?.string ?? answered)
    }

    // MARK: Jobs

    /// The value of `wait` for a request that should end by this time.
    package static func wait(until end: ContinuousClock.Instant) -> Int {
        min(max(1, Int((end - .now).components.seconds)), waitSecondsMax)
    }

    /// - Returns: the job's record, or nil while the ledger does not have the job.
    func record(of job: JobIdentity, wait: Int = 0) async throws -> RawJSON? {
        do { return try await send("GET", job.path, wait: wait) } catch {
            if (error as? Failure)?.status == 404 { return nil }
            throw error
        }
    }

    /// - Returns: nil if the job has not ended in time.
    package func result(of job: JobIdentity, until end: ContinuousClock.Instant) async throws -> JobResult? {
        repeat {
            // A request can break at the end of its wait, and must still be repeated then.
            let wait = Self.wait(until: end)
            var patient = self
            patient.patience = patience.map { $0 + .seconds(wait) }
            let record = try await patient.record(of: job, wait: wait)
            if let result = record.flatMap({ JobResult(of: job, record: $0) }) { return result }
            // A server can answer at once, for example while it shuts down.
            try await Task.sleep(until: min(end, .now + .milliseconds(250)))
        } while ContinuousClock.now < end
        return nil
    }
}

extension JobResult {
    /// Reads a record of the HTTP API. Nil unless the job has ended.
    package init?(of job: JobIdentity, record: RawJSON) {
        guard let state = JobState(rawValue: record["state"]?.string ?? ""), state.isFinal else { return nil }
        self.init(
            identity: job, type: record["type"]?.string ?? "", state: state,
            attempt: Int(record["attempt"]?.text ?? "") ?? 0, finishedAt: record["finished_at"]?.string ?? "",
            output: record["output"]?.text, error: record["errors"]?.elements?.last?.text)
        // An output can also be missing because it is hidden.
        if record["details_removed"] == nil { isOutputRemoved = false }
    }
}
