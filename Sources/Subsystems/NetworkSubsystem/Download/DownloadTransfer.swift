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
        /// Bytes that this attempt has received.
        var transferred: Int64 = 0
        var requests = 0
    }

    /// The partial file does not match the server's response.
    private struct Mismatch: Error { let reason: String }
    /// The body of a redirect is too long to read it only to keep the connection.
    private struct StopReading: Error {}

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
    /// Also the longest wait for a limit: not every download can be resumed after it was postponed.
    private let timeout: Duration
    private let deadline: ContinuousClock.Instant
    private var received = Received()
    /// Where the current response must end to complete the file, if that is known.
    private var end: Int64?
    /// Whether the current response is a range that does not say whether the file goes on after it.
    private var isOpenEnded = false
    /// Set if the current response is a redirect to follow, with the size of its body so far.
    private var redirect: (next: CurlHop, bytes: Int)?

    /// How many bytes a download buffers while it waits for bandwidth; sometimes twice as many. A thousand downloads then need
    /// about 130 MB.
    static let receiveWindow = 64 << 10
    private static let redirectsMax = 5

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
        checks = DownloadChecks(parameters, bytesMax: subsystem.settings.downloadBytesMax)
        let timeout = Duration.milliseconds(
            parameters.timeoutMilliseconds ?? DownloadParameters.timeoutMillisecondsDefault)
        bandwidth = Bandwidth(bytesPerSecond: parameters.bytesPerSecond, limits: context.limits, limitWait: timeout)
        self.timeout = timeout
        deadline = .now + timeout
    }

    func run() async throws -> Received {
        let retryLoop = RetryLoop(initial: .milliseconds(200), cap: .seconds(5))
        // Data that arrives does not reset `restarts`, because the next restart throws that data away.
        var (triesWithoutData, restarts) = (0, 0)
        received.resumed = await part.state.offset
        while await !part.state.isComplete {
            let before = await part.state
            do {
                try await credentials.renewingTokens { try await ask() }
                if !isOpenEnded { break }
            } catch let mismatch as Mismatch {
                await part.discard()
                received.resumed = 0
                restarts += 1
                guard restarts <= subsystem.settings.resumeTriesMax else {
                    throw JobFailure(.transient, code: "network.range-mismatch", message: mismatch.reason)
                }
            } catch let error as CurlError where error.isTransient {
                let after = await part.state
                if before.offset > 0, received.resumed == 0 { restarts += 1 }
                let isProgress =
                    after.validator != nil && after.offset > before.offset
                    && restarts <= subsystem.settings.resumeTriesMax
                triesWithoutData = isProgress ? 0 : triesWithoutData + 1
                let pause = retryLoop.pause(afterFailure: triesWithoutData + 1)
                guard .now + pause < deadline, triesWithoutData <= subsystem.settings.resumeTriesMax else {
                    throw error
                }
                try await Task.sleep(for: pause)
            }
        }
        guard await !part.isCutShort else { throw CurlError(.badAnswer, "\(host): the compressed file is incomplete") }
        received.bytes = await part.bytes
        return received
    }

    private func ask() async throws {
        let state = await part.state
        // The first request was counted before the download began.
        if received.requests > 0 { try await spend(host) }
        received.requests += 1
        (end, isOpenEnded) = (nil, false)
        var headers = (parameters.headers?.pairs ?? []) + [(name: "Accept-Encoding", value: "identity")]
        if state.isResumable, let validator = state.validator {
            headers.append(("Range", "bytes=\(state.offset)-"))
            headers.append(("If-Range", validator.text))
        }
        var request = CurlRequest(
            url: parameters.url, headers: headers, idleTimeout: subsystem.settings.idleTimeout,
            maxResponseBytes: Int(subsystem.settings.downloadBytesMax), receiveWindow: Self.receiveWindow,
            followRedirects: isRedirectable ? Self.redirectsMax : 0, acceptEncoding: false,
            caFile: subsystem.settings.caFile)
        try await credentials.authorize(&request, with: parameters.credentials, key: context.idempotencyKey)
        var hop = try CurlHop(request)
        while let next = try await perform(hop, asked: state) {
            if next.url.host != hop.url.host { try await spend(next.url.limitHost) }
            hop = next
        }
        // Did the server send as much as it announced? libcurl checks only Content-Length, not Content-Range.
        let offset = await part.state.offset
        // Without a length, only the compressed data says whether the body has ended.
        if end == nil, await part.isCutShort {
            throw CurlError(.interrupted, "\(host): the compressed response ended at byte \(offset)")
        }
        guard let end, offset < end else { return }
        throw CurlError(.interrupted, "\(host): the response ended at byte \(offset) of \(end)")
    }

    private func spend(_ host: String) async throws {
        try await context.limits.spend(1, of: "network.host.\(host)", within: timeout)
    }

    private func pause(of hop: CurlHop) throws -> HostPause {
        // Only the origin of the job's URL gets its credentials.
        let credentials = try hop.url.origin == CurlURL(parameters.url).origin ? parameters.credentials : nil
        return HostPause("network", host: hop.url.host, credentials: credentials, context)
    }

    /// - Returns: the next hop, if the response is a redirect.
    private func perform(_ hop: CurlHop, asked state: PartialState) async throws -> CurlHop? {
        try await pause(of: hop).check()
        var request = hop.step
        // The time that is left for the attempt. Waiting for bandwidth counts too.
        request.timeout = max(.milliseconds(1), deadline - .now)
        let hasProxy = subsystem.settings.addresses.proxy != nil
        try await subsystem.resolver.addAddresses(to: &request, for: hop.url, hasProxy: hasProxy)
        redirect = nil
        do {
            _ = try await subsystem.curl.perform(request) { [self] piece in
                switch piece {
                case .head(let head): try await take(head, of: hop, asked: state)
                case .bytes(let bytes): try await take(bytes)
                }
            }
        } catch is StopReading {}
        return redirect?.next
    }

    private func take(_ response: CurlResponse, of hop: CurlHop, asked state: PartialState) async throws {
        var head = response
        if let next = try hop.next(status: head.status, location: head.header("Location"), headers: head.headers) {
            redirect = (next, 0)
            return
        }
        try credentials.checkTokens(status: head.status, from: head.finalURL)
        // The URL of the request has the credential.
        if !isRedirectable { head.finalURL = parameters.url }
        let source = SourceURL(head)
        switch DownloadAnswer.judge(head, state, retried: parameters.retryStatus) {
        case .whole(let validator, let total):
            received.resumed = 0
            if let total, Decompression.Coding(of: head) == nil { try checks.check(size: total) }
            let isStorable = !credentials.used.occur(in: validator?.text ?? "")
            try await part.begin(head, validator, total: total, isStorable: isStorable)
            end = total
        case .rest(let last, let total):
            if state.source?.hasEncoding(of: source) == false {
                throw Mismatch(reason: "the server sent a range in another Content-Encoding than before")
            }
            try check(source, continues: state)
            received.resumed = state.offset
            (end, isOpenEnded) = (total ?? last, total == nil)
            subsystem.metrics.downloadResumed()
            if let total, await !part.isCompressed { try checks.check(size: total) }
        case .complete:
            try check(source, continues: state)
            received.resumed = state.offset
        case .mismatch(let reason): throw Mismatch(reason: reason)
        case .failed(let failure):
            if let length = head.hostPause { try pause(of: hop).begin(for: length) }
            throw failure
        }
        received.head = head
    }

    private func check(_ source: SourceURL, continues state: PartialState) throws {
        // With a checksum, a mixture of two files is found at the end. So such a download can go on at another mirror.
        guard checks.checksum == nil, state.source?.isSame(as: source) != true else { return }
        throw Mismatch(
            reason: "the URL redirects to another URL than before; to go on there, give the job a 'checksum'")
    }

    private func take(_ bytes: [UInt8]) async throws {
        if let before = redirect?.bytes {
            guard before <= Self.receiveWindow else { throw StopReading() }
            redirect?.bytes = before + bytes.count
            return
        }
        // Ignore the body of a 416, which is not part of the file.
        guard let head = received.head, head.status != 416, !bytes.isEmpty else { return }
        let state = await part.state
        let offset = state.offset + Int64(bytes.count)
        if let end, offset > end {
            throw Mismatch(reason: "the server sent more than the \(end) bytes that it announced")
        }
        try await bandwidth.spend(bytes.count)
        do { try await part.append(bytes, checks) } catch let error as CurlError {
            // A server that compresses on the fly can send other bytes in each response.
            throw received.resumed > 0 ? Mismatch(reason: error.message) as any Error : error
        }
        received.transferred += Int64(bytes.count)
        subsystem.metrics.received(bytes.count)
        let done = state.total.map { Double(offset) / Double(max($0, 1)) } ?? 0
        context.progress(done, "\(offset) bytes" + (state.total.map { " of \($0)" } ?? ""))
    }
}
