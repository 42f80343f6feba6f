internal import CCurl
internal import SystemThreads

/// A request with all its hops. Only the client's thread uses it.
final class Transfer {
    /// waiting ⇄ running. Each redirect leads back to waiting.
    private enum Phase {
        case waiting
        case running(Easy)
    }

    let id: UInt64
    let request: CurlRequest
    let answer: Shared.Answer
    /// When to check it next: at its timeout, or when it may have been idle for too long.
    private(set) var deadline: MonotonicInstant
    private let end: MonotonicInstant
    /// When the hop last started or continued after a pause.
    private var lastActivityAt: MonotonicInstant
    /// Whether it is paused because its receiver is slow.
    private var isPaused = false
    private(set) var hop: Hop
    private let acceptedAt: MonotonicInstant
    private var phase = Phase.waiting
    /// Whether the receiver has the head.
    private var isHandedOver = false

    init(_ submission: Shared.Submission) {
        id = submission.id
        request = submission.request
        hop = submission.hop
        answer = submission.answer
        acceptedAt = submission.acceptedAt
        end = submission.acceptedAt + min(submission.request.timeout, CurlRequest.maxTimeout)
        lastActivityAt = submission.acceptedAt
        deadline = min(end, submission.acceptedAt + (submission.request.idleTimeout ?? submission.request.timeout))
    }

    func started(on easy: Easy, _ now: MonotonicInstant) {
        phase = .running(easy)
        lastActivityAt = now
    }

    /// Stops the current hop. Returns its handle, if it was running.
    func stopped() -> Easy? {
        guard case .running(let easy) = phase else { return nil }
        phase = .waiting
        return easy
    }

    func redirected(to next: Hop) { hop = next }

    /// The handle of the running hop.
    var easy: Easy? {
        guard case .running(let easy) = phase else { return nil }
        return easy
    }

    func pause() {
        guard case .running(let easy) = phase, easy.pause() else { return }
        isPaused = true
    }

    /// - Returns: the error if the held-back data was refused, so the transfer must end.
    func resumed(_ now: MonotonicInstant) -> CurlError? {
        guard isPaused, case .running(let easy) = phase else { return nil }
        isPaused = false
        lastActivityAt = now
        return easy.unpause()
    }

    /// The reason if the transfer has timed out. Otherwise sets a later deadline and returns nil.
    func expired(_ now: MonotonicInstant) -> String? {
        if end <= now { return "timed out after \(request.timeout) \(progress)" }
        guard let idleTimeout = request.idleTimeout else { return nil }
        var moved = lastActivityAt
        switch phase {
        // Waiting for a slot or for its own receiver does not count as idle.
        case .waiting: moved = now
        case .running(let easy): moved = isPaused ? now : max(moved, easy.receivedAt ?? moved)
        }
        if moved + idleTimeout <= now { return "no data received for \(idleTimeout) \(progress)" }
        deadline = min(end, moved + idleTimeout)
        return nil
    }

    var mayHaveBeenSent: Bool {
        if hop.redirects > 0 { return true }
        if case .running(let easy) = phase { return easy.mayHaveBeenSent }
        return false
    }

    /// For the message of a timeout.
    var progress: String {
        switch phase {
        case .waiting: "while waiting to start"
        case .running(let easy): easy.progress
        }
    }

    func response(from easy: Easy, now: MonotonicInstant) -> CurlResponse {
        CurlResponse(
            status: easy.sink.status, headers: easy.sink.headers, body: answer.stream == nil ? easy.takeBody() : [],
            finalURL: hop.url.text,
            duration: now - acceptedAt,
            connectionReused: easy.handle.long(CURLINFO_NUM_CONNECTS) == 0,
            redirects: hop.redirects)
    }

    /// Passes received data of the last hop to the receiver. The body of a redirect is dropped.
    ///
    /// - Returns: whether the receiver is slow, so that the transfer must pause.
    func handOver(_ easy: Easy, to stream: BodyStream) throws(CurlError) -> Bool {
        guard easy.sink.isInBody else { return false }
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
                CurlHead(status: easy.sink.status, headers: easy.sink.headers, finalURL: hop.url.text))
        }
        let bytes = easy.takeBody()
        return bytes.isEmpty ? false : stream.append(bytes)
    }

    private static let redirectBodyBytesMax = 1 << 20

    /// False for a redirect that cannot be followed, because it ends as an error and not as a response.
    private func isLastHop(_ easy: Easy) -> Bool {
        do throws(CurlError) {
            return try RedirectRules.next(after: hop, status: easy.sink.status, location: easy.sink.location) == nil
        } catch {
            return false
        }
    }
}
