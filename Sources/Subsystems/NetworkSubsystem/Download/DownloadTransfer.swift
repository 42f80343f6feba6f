import CurlClient
import FleetModel
import Outbound

/// The requests of one attempt. They download the missing part of the file.
///
/// ```
///  request what is missing ──▶ check the head ──▶ pieces: wait for bandwidth, write ──▶ complete
///     ▲   ▲                      │ mismatch                │ the connection breaks
///     │   └─ discard the part ───┘                         │
///     └───────────── pause ◀───────────────────────────────┘  while there is progress and time
/// ```
actor DownloadTransfer {
    /// The result of the transfer.
    struct Received: Sendable {
        var head: CurlResponse?
        /// The size of the whole file.
        var bytes: Int64 = 0
        /// Bytes that were already there when a request resumed the download.
        var resumed: Int64 = 0
        var requests = 0
    }

    /// The partial file does not match the server's response.
    private struct Mismatch: Error { let reason: String }

    private let subsystem: NetworkSubsystem
    private let parameters: DownloadParameters
    private let context: JobContext
    private let part: PartialFile
    /// The URL's host, for the fleet's limits.
    private let host: String
    private let credentials: JobCredentials
    /// False if a credential goes into the URL.
    private let isRedirectable: Bool
    private let checks: DownloadChecks
    private let bandwidth: Bandwidth
    /// Also the longest wait for a limit: a download that is postponed must start again from its first byte.
    private let timeout: Duration
    private let deadline: ContinuousClock.Instant
    private var received = Received()
    /// Where the current response must end to complete the file, if that is known.
    private var end: Int64?

    /// How many bytes a download buffers while it waits for bandwidth; sometimes twice as many. A thousand downloads then need
    /// about 130 MB.
    static let receiveWindow = 64 << 10

    init(
        _ subsystem: NetworkSubsystem, _ parameters: DownloadParameters, _ credentials: JobCredentials,
        isRedirectable: Bool, _ context: JobContext, _ part: PartialFile
    ) throws {
        host = try parameters.host()
        self.subsystem = subsystem
        self.parameters = parameters
        self.credentials = credentials
        self.isRedirectable = isRedirectable
        self.context = context
        self.part = part
        checks = DownloadChecks(parameters, key: context.key, bytesMax: subsystem.settings.downloadBytesMax)
        let timeout = Duration.milliseconds(
            parameters.timeoutMilliseconds ?? DownloadParameters.timeoutMillisecondsDefault)
        bandwidth = Bandwidth(bytesPerSecond: parameters.bytesPerSecond, limits: context.limits, limitWait: timeout)
        self.timeout = timeout
        deadline = .now + timeout
    }

    func run() async throws -> Received {
        let retryLoop = RetryLoop(initial: .milliseconds(200), cap: .seconds(5))
        var triesWithoutData = 0
        while !part.state.isComplete {
            let before = part.state
            do {
                try await credentials.renewingTokens { try await ask() }
                break
            } catch let mismatch as Mismatch {
                part.discard()
                received.resumed = 0
                triesWithoutData += 1
                guard triesWithoutData <= subsystem.settings.resumeTriesMax else {
                    throw JobFailure(.transient, code: "network.range-mismatch", message: mismatch.reason)
                }
            } catch let error as CurlError where error.isTransient {
                let isProgress = part.state.validator != nil && part.state.offset > before.offset
                triesWithoutData = isProgress ? 0 : triesWithoutData + 1
                let pause = retryLoop.pause(afterFailure: triesWithoutData + 1)
                guard .now + pause < deadline, triesWithoutData <= subsystem.settings.resumeTriesMax else {
                    throw error
                }
                try await Task.sleep(for: pause)
            }
        }
        received.bytes = part.state.offset
        return received
    }

    private func ask() async throws {
        let state = part.state
        // The first request was counted before the download began.
        if received.requests > 0 {
            try await context.limits.spend(1, of: "network.host.\(host)", within: timeout)
        }
        received.requests += 1
        end = nil
        var headers = (parameters.headers ?? [:]).sorted { $0.key < $1.key }.map { (name: $0.key, value: $0.value) }
        if state.isResumable, let validator = state.validator {
            headers.append(("Range", "bytes=\(state.offset)-"))
            headers.append(("If-Range", validator.text))
        }
        // The time that is left for the attempt. Waiting for bandwidth counts too.
        let left = max(.milliseconds(1), deadline - .now)
        var request = CurlRequest(
            url: parameters.url, headers: headers, timeout: left, idleTimeout: subsystem.settings.idleTimeout,
            maxResponseBytes: Int(subsystem.settings.downloadBytesMax), receiveWindow: Self.receiveWindow,
            followRedirects: isRedirectable ? 5 : 0, acceptEncoding: false,
            caFile: subsystem.settings.caFile)
        try await credentials.authorize(&request, with: parameters.credentials, key: context.idempotencyKey)
        _ = try await subsystem.curl.perform(request) { [self] piece in
            switch piece {
            case .head(var head):
                try credentials.checkTokens(status: head.status, from: head.finalURL)
                // The URL of the request has the credential.
                if !isRedirectable { head.finalURL = parameters.url }
                try await take(head, asked: state)
            case .bytes(let bytes): try await take(bytes)
            }
        }
        // Did the server send as much as it announced? libcurl checks only Content-Length, not Content-Range.
        guard let end, part.state.offset != end else { return }
        if part.state.offset > end {
            throw Mismatch(reason: "the server sent more than the \(end) bytes that it announced")
        }
        throw CurlError(
            .interrupted,
            "\(host): the response ended at byte \(part.state.offset) of \(end)")
    }

    private func take(_ head: CurlResponse, asked state: PartialState) async throws {
        switch DownloadAnswer.judge(head, state, retried: parameters.retryStatus) {
        case .whole(let validator, let total):
            received.resumed = 0
            if let total { try checks.check(size: total) }
            try await part.begin(validator, total: total)
            end = total
        case .rest(let last, let total):
            received.resumed = state.offset
            end = total ?? last
            subsystem.metrics.downloadResumed()
            if let total { try checks.check(size: total) }
        case .complete: received.resumed = state.offset
        case .mismatch(let reason): throw Mismatch(reason: reason)
        case .failed(let failure):
            if let pause = head.hostPause { context.limits.close("network.host.\(host)", for: pause) }
            throw failure
        }
        received.head = head
    }

    private func take(_ bytes: [UInt8]) async throws {
        // Ignore the body of a 416, which is not part of the file.
        guard let head = received.head, head.status != 416, !bytes.isEmpty else { return }
        try checks.check(atLeast: part.state.offset + Int64(bytes.count))
        try await bandwidth.spend(bytes.count)
        try await part.append(bytes)
        subsystem.metrics.received(bytes.count)
        let state = part.state
        let done = state.total.map { Double(state.offset) / Double(max($0, 1)) } ?? 0
        context.progress(done, "\(state.offset) bytes" + (state.total.map { " of \($0)" } ?? ""))
    }
}
