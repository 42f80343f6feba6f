internal import CCurl
internal import SystemThreads

/// A request with all its hops. Only the client's thread uses it.
final class Transfer {
    let id: UInt64
    var request: CurlRequest { hop.request }
    let isStreamed: Bool
    let stream: BodyStream
    let upload: UploadStream?
    /// When to check it next: at its timeout, or when it may have been idle for too long.
    private(set) var deadline: MonotonicInstant
    private let end: MonotonicInstant
    /// When the hop last started or continued after a pause.
    private var lastActivityAt: MonotonicInstant
    /// Whether it is paused because its receiver is slow.
    private var isPaused = false
    private(set) var hop: CurlHop
    private let acceptedAt: MonotonicInstant
    /// The handle of the running hop; nil while it waits for a slot. Each redirect leads back to waiting.
    private(set) var easy: Easy?
    /// Whether the receiver has the head.
    private var isHandedOver = false

    init(_ submission: Shared.Submission) {
        id = submission.id
        hop = submission.hop
        isStreamed = submission.isStreamed
        stream = submission.stream
        upload = submission.upload
        acceptedAt = submission.acceptedAt
        let request = submission.hop.request
        end = submission.acceptedAt + min(request.timeout, CurlRequest.maxTimeout)
        lastActivityAt = submission.acceptedAt
        deadline = min(end, submission.acceptedAt + (request.idleTimeout ?? request.timeout))
    }

    func started(on easy: Easy, _ now: MonotonicInstant) {
        self.easy = easy
        lastActivityAt = now
    }

    /// Stops the current hop. Returns its handle, if it was running.
    func stopped() -> Easy? { easy.take() }

    func redirected(to next: CurlHop) { hop = next }

    func pause() {
        guard let easy, easy.pause() else { return }
        isPaused = true
    }

    /// - Returns: the error if the held-back data was refused, so the transfer must end.
    func resumed(_ now: MonotonicInstant) -> CurlError? {
        guard isPaused, let easy else { return nil }
        isPaused = false
        lastActivityAt = now
        return easy.unpause()
    }

    func resumeUpload() { easy?.resumeSending(isReceivingPaused: isPaused) }

    /// The reason if the transfer has timed out. Otherwise sets a later deadline and returns nil.
    func expired(_ now: MonotonicInstant) -> String? {
        if end <= now { return "timed out after \(request.timeout) \(progress)" }
        guard let idleTimeout = request.idleTimeout else { return nil }
        var moved = now
        // Waiting for a slot or for its own receiver does not count as idle.
        if let easy, !isPaused { moved = max(lastActivityAt, easy.receivedAt ?? lastActivityAt) }
        if moved + idleTimeout <= now { return "no data received for \(idleTimeout) \(progress)" }
        deadline = min(end, moved + idleTimeout)
        return nil
    }

    /// For the message of a timeout.
    var progress: String { easy?.progress ?? "while waiting to start" }

    func response(from easy: Easy, now: MonotonicInstant) -> CurlResponse {
        CurlResponse(
            status: easy.sink.status, headers: easy.sink.headers, body: isStreamed ? [] : easy.takeBody(),
            finalURL: hop.url.text,
            duration: now - acceptedAt,
            redirects: hop.redirects)
    }

    /// Passes received data of the last hop to the receiver. The body of a redirect is dropped.
    ///
    /// - Returns: whether the receiver is slow, so that the transfer must pause.
    func handOver() throws(CurlError) -> Bool {
        guard isStreamed, let easy, easy.sink.isInBody else { return false }
        if !isHandedOver {
            guard isLastHop(easy) else {
                _ = easy.takeBody()
                guard easy.sink.bodyBytes <= Self.redirectBodyBytesMax else {
                    throw CurlError(.tooLarge, "\(hop.url.origin): the body of the redirect is too large")
                }
                return false
            }
            isHandedOver = true
            stream.begin(
                CurlResponse(status: easy.sink.status, headers: easy.sink.headers, finalURL: hop.url.text))
        }
        let bytes = easy.takeBody()
        return bytes.isEmpty ? false : stream.append(bytes)
    }

    private static let redirectBodyBytesMax = 1 << 20

    /// False for a redirect that cannot be followed, because it ends as an error and not as a response.
    private func isLastHop(_ easy: Easy) -> Bool {
        do throws(CurlError) {
            return try hop.next(status: easy.sink.status, location: easy.sink.location) == nil
        } catch {
            return false
        }
    }
}
