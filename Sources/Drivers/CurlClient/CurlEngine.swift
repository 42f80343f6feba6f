internal import AddressPolicy
internal import CCurl
internal import HeapModule
internal import PortableC
internal import SystemThreads

/// The work of the client's thread. It owns every curl handle and all running transfers.
///
/// Each turn waits for events, lets libcurl process the ready sockets, ends finished transfers, passes received data to
/// receivers, takes new messages and starts waiting transfers. It resumes the waiting tasks last, so that none of them runs in
/// the middle of a turn.
final class CurlEngine {
    /// Minimum number of idle connections to keep.
    static let minKeptConnections = 16
    /// libcurl may set its timer again while it is handled. After this many times in one turn, the other work continues.
    private static let maxTimersPerTurn = 4

    private struct Deadline: Comparable {
        let time: MonotonicInstant
        let transfer: UInt64

        static func < (left: Deadline, right: Deadline) -> Bool { left.time < right.time }
    }

    private let shared: Shared
    private let inbox: Inbox<Shared.Message>
    private let configuration: CurlConfiguration
    private var idleTimeout: Duration { configuration.idleConnectionTimeout }
    private let watcher: MultiWatcher
    private var multi: MultiHandle
    private let callbackEvents = CallbackEvents()

    private var transfers: [UInt64: Transfer] = [:]
    private var admission: Admission
    /// Also has the deadlines of transfers that have ended, until ``expire()`` removes them.
    private var deadlines = Heap<Deadline>()
    private var load = RecentLoad()
    private var keptConnections = minKeptConnections
    private var idleSince: MonotonicInstant?
    private var statistics = CurlStatistics()
    private var answers: [(BodyStream, Result<CurlResponse, CurlError>)] = []

    init(_ shared: Shared, _ inbox: Inbox<Shared.Message>, _ configuration: CurlConfiguration) throws(CurlError) {
        try CurlLibrary.start()
        self.shared = shared
        self.inbox = inbox
        self.configuration = configuration
        watcher = try MultiWatcher()
        multi = try Self.makeMulti(watcher, configuration)
        admission = Admission(
            limits: .init(
                inFlight: min(configuration.maxInFlight, configuration.maxConnections),
                perHost: configuration.maxConnectionsPerHost))
        guard watcher.poller.watch(inbox.wakeup.descriptor, for: .read, token: UInt64(inbox.wakeup.descriptor)) else {
            throw CurlError(.system, "cannot watch a descriptor: \(String(cString: strerror(errno)))")
        }
        try multi.keep(connections: keptConnections)
    }

    private static func makeMulti(_ watcher: MultiWatcher, _ configuration: CurlConfiguration) throws(CurlError)
        -> MultiHandle
    {
        let multi = try MultiHandle(watcher: watcher)
        try multi.configure(
            maxConnections: configuration.maxConnections, maxConnectionsPerHost: configuration.maxConnectionsPerHost)
        return multi
    }

    /// Runs until the client is closed.
    func run() {
        while true {
            var isWoken = false
            watcher.poller.wait(milliseconds: waitMilliseconds) { token, events in
                let descriptor = Int32(truncatingIfNeeded: token)
                if descriptor == inbox.wakeup.descriptor {
                    isWoken = true
                } else {
                    multi.socketReady(descriptor, events)
                }
            }
            serveTimer()
            collectFinished()
            handOver()
            if isWoken, takeMessages() { break }
            expire()
            startWaiting()
            closeIdleConnections()
            resumeTasks()
        }
        endAll(CurlError(.closed, "the client was closed during the request"))
        resumeTasks()
    }

    private var waitMilliseconds: Int32 {
        if !callbackEvents.received.isEmpty { return 0 }
        let wakes = [watcher.timerDue, deadlines.min?.time, idleSince.map { $0 + idleTimeout }].compactMap { $0 }
        return wakes.min()?.millisecondsLeft ?? -1
    }

    private func serveTimer() {
        for _ in 0..<Self.maxTimersPerTurn {
            guard let due = watcher.timerDue, due <= .now else { return }
            watcher.timerTaken()
            multi.timerDue()
        }
    }

    // MARK: Input

    /// - Returns: whether the client must be closed.
    private func takeMessages() -> Bool {
        var mustClose = false
        for message in inbox.takeAll() {
            switch message {
            case .submit(let submission):
                let transfer = Transfer(submission)
                transfers[transfer.id] = transfer
                deadlines.insert(Deadline(time: transfer.deadline, transfer: transfer.id))
                admission.arrive(transfer.id, host: transfer.hop.url.origin, needsLookup: transfer.hop.needsLookup)
            case .resume(let id):
                if let transfer = transfers[id], let refusal = transfer.resumed(.now) { fail(transfer, refusal) }
            case .resumeUpload(let id): transfers[id]?.resumeUpload()
            case .cancel(let id):
                guard let transfer = transfers[id] else { continue }
                fail(transfer, CurlError(.cancelled, "\(transfer.hop.url.origin): the task was cancelled"))
            case .close: mustClose = true
            }
        }
        return mustClose
    }

    private func startWaiting() {
        noteLookups()
        let now = MonotonicInstant.now
        while let id = admission.startNext() {
            guard let transfer = transfers[id] else { preconditionFailure("every queued id has a transfer") }
            if let router = configuration.router, let addresses = transfer.request.addresses {
                route(transfer, router(transfer.hop.url, addresses))
                continue
            }
            do throws(CurlError) {
                try start(transfer, configuration.router == nil ? .direct : .lookup, now)
            } catch {
                end(transfer, .failure(error))
            }
        }
        load.note(admission.inFlight)
    }

    private func start(_ transfer: Transfer, _ mode: Easy.Mode, _ now: MonotonicInstant) throws(CurlError) {
        // Always a new handle. libcurl 7.88 keeps a pointer to the last header of the previous response, although that memory was
        // freed. It writes there if the next response starts with a folded line. So any server could crash this process. Also, a
        // used handle refuses options after a failed lookup. Connections belong to the multi handle, so they can still be reused.
        let easy = try Easy(mode, for: transfer, configuration, callbackEvents: callbackEvents)
        try easy.configure(connectTimeout: min(transfer.deadline - now, transfer.request.connectTimeout))
        try multi.add(easy)
        transfer.started(on: easy, now)
    }

    private func noteLookups() {
        for id in callbackEvents.lookedUp { admission.lookedUp(id) }
        callbackEvents.lookedUp.removeAll(keepingCapacity: true)
    }

    // MARK: Results

    private func collectFinished() {
        noteLookups()
        while let (easy, code) = multi.nextFinished() {
            guard let transfer = transfers[easy.transfer] else {
                preconditionFailure("every running handle has a transfer")
            }
            finished(transfer, easy, code)
        }
    }

    /// Handles the end of a hop: ends the transfer or follows a redirect.
    private func finished(_ transfer: Transfer, _ easy: Easy, _ code: CURLcode) {
        if easy.mode == .lookup, let router = configuration.router {
            _ = transfer.stopped()
            multi.remove(easy)
            return route(transfer, router(transfer.hop.url, easy.addresses))
        }
        if let error = easy.error(code) { return fail(transfer, error) }
        do throws(CurlError) {
            let (status, headers) = (easy.sink.status, easy.sink.headers)
            if let next = try transfer.hop.next(status: status, location: easy.sink.location, headers: headers) {
                leave(transfer)
                transfer.redirected(to: next)
                admission.arrive(transfer.id, host: next.url.origin, needsLookup: next.needsLookup)
            } else if let missing = easy.missing ?? easy.unsent {
                throw missing
            } else {
                end(transfer, .success(transfer.response(from: easy, now: .now)))
            }
        } catch {
            fail(transfer, error)
        }
    }

    /// Continues a hop after its lookup. It keeps its slot.
    private func route(_ transfer: Transfer, _ route: AddressPolicy.Route) {
        do throws(CurlError) {
            switch route {
            case .direct: try start(transfer, .direct, .now)
            case .proxy(let proxy): try start(transfer, .proxy(proxy), .now)
            case .refused(.proxy):
                var error = CurlError(.addressRefused, "\(transfer.hop.url.origin): \(OutboundProxy.adviceForItself)")
                error.isAimedAtProxy = true
                throw error
            case .refused(let kind):
                throw CurlError(
                    .addressRefused,
                    "\(transfer.hop.url.origin): connections to this host are not allowed (\(kind.rawValue) address)")
            }
        } catch {
            fail(transfer, error)
        }
    }

    /// Passes received data to the receivers, and pauses the transfers of slow ones.
    private func handOver() {
        let received = callbackEvents.received
        callbackEvents.received.removeAll(keepingCapacity: true)
        for id in received {
            // A transfer that has ended has already delivered everything.
            guard let transfer = transfers[id], let easy = transfer.easy else { continue }
            do throws(CurlError) {
                if try transfer.handOver() {
                    transfer.pause()
                } else if easy.hasHeldBackData {
                    // libcurl delivers the held-back data at once. It is handled in the next turn.
                    if let refusal = easy.unpause() { throw refusal }
                }
            } catch {
                fail(transfer, error)
            }
        }
    }

    private func expire() {
        let now = MonotonicInstant.now
        // Removing takes a pass over the whole heap, so wait until most of it is outdated.
        if deadlines.count > 2 * transfers.count { deadlines.removeAll { transfers[$0.transfer] == nil } }
        while let next = deadlines.min, next.time <= now {
            guard let transfer = transfers[deadlines.removeMin().transfer] else { continue }
            guard let reason = transfer.expired(now) else {
                deadlines.insert(Deadline(time: transfer.deadline, transfer: transfer.id))
                continue
            }
            fail(transfer, CurlError(.timeout, "\(transfer.hop.url.origin): \(reason)"))
        }
    }

    private func fail(_ transfer: Transfer, _ error: CurlError) {
        var error = error
        error.mayHaveArrived = transfer.hop.redirects > 0 || transfer.easy?.mayHaveArrived == true
        end(transfer, .failure(error))
    }

    /// Ends a transfer. Only this method removes it from `transfers`, so each stream ends once.
    private func end(_ transfer: Transfer, _ result: Result<CurlResponse, CurlError>) {
        guard transfers.removeValue(forKey: transfer.id) != nil else { preconditionFailure("a transfer ends once") }
        // The transfer has ended, so pausing it or an error no longer matters.
        do throws(CurlError) { _ = try transfer.handOver() } catch {}
        leave(transfer)
        answers.append((transfer.stream, result))
    }

    /// Stops the current hop and frees its slot.
    private func leave(_ transfer: Transfer) {
        if let easy = transfer.stopped() {
            note(easy)
            multi.remove(easy)
        }
        admission.leave(transfer.id)
    }

    private func note(_ easy: Easy) {
        let traffic = easy.traffic
        statistics.exchanges += 1
        statistics.connectionsOpened += traffic.opened
        statistics.bytesSent += traffic.sent
        statistics.bytesReceived += traffic.received
    }

    private func resumeTasks() {
        guard !answers.isEmpty else { return }
        shared.answered(answers.count, statistics)
        for (stream, result) in answers { stream.end(result) }
        answers.removeAll(keepingCapacity: answers.count <= 1024)
    }

    private func endAll(_ error: CurlError) {
        for transfer in Array(transfers.values) { fail(transfer, error) }
    }

    // MARK: Idle connections

    /// Adapts the number of kept connections to the load. After a long idle time it closes them all, because libcurl checks idle
    /// connections only when there is other work.
    private func closeIdleConnections() {
        if let failure = watcher.failure { endAll(failure) }
        let now = MonotonicInstant.now
        let wanted = min(
            configuration.maxConnections, max(Self.minKeptConnections, load.peak(now, window: idleTimeout)))
        if wanted != keptConnections {
            keptConnections = wanted
            do throws(CurlError) { try multi.keep(connections: wanted) } catch {
                preconditionFailure("libcurl accepts any number here")
            }
        }
        guard transfers.isEmpty else {
            idleSince = nil
            return
        }
        let since = idleSince ?? now
        idleSince = load.isUsed ? since : nil
        if watcher.failure != nil || (load.isUsed && now - since >= idleTimeout) { replaceMulti() }
    }

    /// Replaces the multi handle, which closes all connections.
    private func replaceMulti() {
        do throws(CurlError) {
            let fresh = try Self.makeMulti(watcher, configuration)
            multi = fresh
        } catch {
            // Out of memory: keep using the old one.
            return
        }
        watcher.clear()
        load = RecentLoad()
        keptConnections = 0
        idleSince = nil
    }
}

/// The recent peak of concurrent transfers, measured over the current and the previous time window.
struct RecentLoad {
    private var current = 0
    private var previous = 0
    private var windowEnd: MonotonicInstant?

    /// Whether there has been any load.
    private(set) var isUsed = false

    mutating func note(_ inFlight: Int) {
        current = max(current, inFlight)
        if inFlight > 0 { isUsed = true }
    }

    mutating func peak(_ now: MonotonicInstant, window: Duration) -> Int {
        let end = windowEnd ?? now + window
        windowEnd = end
        if now >= end {
            previous = current
            current = 0
            windowEnd = now + window
        }
        return max(current, previous)
    }
}
