internal import CCurl
internal import PortableC
internal import SystemThreads

/// Owns a CURLM, with its connections, DNS cache and TLS sessions.
struct MultiHandle: ~Copyable {
    private let raw: UnsafeMutableRawPointer
    /// libcurl has an unretained pointer to it.
    private let watcher: MultiWatcher

    /// - Parameter watcher: receives the sockets and the timer that libcurl wants watched.
    init(watcher: MultiWatcher) throws(CurlError) {
        guard let raw = curl_multi_init() else {
            throw CurlError(.system, "out of memory for the multi handle")
        }
        self.raw = raw
        self.watcher = watcher
    }

    func configure(maxConnections: Int, maxConnectionsPerHost: Int) throws(CurlError) {
        let onSocket: curl_socket_callback = { _, socket, what, user, _ in
            owner(user)?.socketChanged(socket, what)
            return 0
        }
        let onTimer: curl_multi_timer_callback = { _, milliseconds, user in
            owner(user)?.timerChanged(milliseconds)
            return 0
        }
        let me = Unmanaged.passUnretained(watcher).toOpaque()
        try check(ccurl_multi_set_socket(raw, onSocket, me))
        try check(ccurl_multi_set_timer(raw, onTimer, me))
        // Admission enforces both limits for transfers. These options enforce them for idle connections, which libcurl closes to
        // make room.
        try check(ccurl_multi_set_long(raw, CURLMOPT_MAX_TOTAL_CONNECTIONS, maxConnections))
        try check(ccurl_multi_set_long(raw, CURLMOPT_MAX_HOST_CONNECTIONS, maxConnectionsPerHost))
        try check(ccurl_multi_set_long(raw, CURLMOPT_PIPELINING, Int(CURLPIPE_NOTHING)))
    }

    deinit { curl_multi_cleanup(raw) }

    /// Sets how many idle connections libcurl keeps.
    func keep(connections: Int) throws(CurlError) {
        try check(ccurl_multi_set_long(raw, CURLMOPT_MAXCONNECTS, connections))
    }

    func add(_ easy: Easy) throws(CurlError) { try check(curl_multi_add_handle(raw, easy.handle.raw)) }

    /// Closes the connection if the transfer is not finished.
    func remove(_ easy: Easy) {
        let code = curl_multi_remove_handle(raw, easy.handle.raw)
        precondition(code == CURLM_OK, "remove a handle only outside of callbacks, and only from its own multi handle")
    }

    func socketReady(_ socket: Int32, _ events: Poller.Events) {
        var action: Int32 = 0
        if events.contains(.read) { action |= CURL_CSELECT_IN }
        if events.contains(.write) { action |= CURL_CSELECT_OUT }
        if !events.isDisjoint(with: .failure) { action |= CURL_CSELECT_ERR }
        act(socket, action)
    }

    func timerDue() { act(CURL_SOCKET_TIMEOUT, 0) }

    /// The next finished transfer. It stays in the multi handle.
    func nextFinished() -> (easy: Easy, code: CURLcode)? {
        var left: Int32 = 0
        while let message = curl_multi_info_read(raw, &left) {
            guard message.pointee.msg == CURLMSG_DONE, let handle = message.pointee.easy_handle else { continue }
            var me: UnsafeMutableRawPointer?
            ccurl_easy_get_pointer(handle, CURLINFO_PRIVATE, &me)
            guard let me else { continue }
            return (Unmanaged<Easy>.fromOpaque(me).takeUnretainedValue(), ccurl_message_result(message))
        }
        return nil
    }

    private func act(_ socket: Int32, _ action: Int32) {
        var running: Int32 = 0
        let code = curl_multi_socket_action(raw, socket, action, &running)
        // Errors of a transfer are reported as its result. This can only be a lack of memory or a bug.
        if code != CURLM_OK {
            watcher.fail(CurlError(.system, code: Int(code.rawValue), String(cString: curl_multi_strerror(code))))
        }
    }

    private func check(_ code: CURLMcode) throws(CurlError) {
        guard code == CURLM_OK else {
            throw CurlError(.system, code: Int(code.rawValue), String(cString: curl_multi_strerror(code)))
        }
    }
}

/// Watches the sockets and the timer for libcurl.
final class MultiWatcher {
    let poller: Poller
    private(set) var timerDue: MonotonicInstant?
    /// The sockets in the poller.
    private var watched: Set<Int32> = []
    /// An error that makes the multi handle unreliable. For example, a transfer whose socket cannot be watched would never end.
    /// The engine then replaces the handle.
    private(set) var failure: CurlError?

    init() throws(CurlError) {
        guard let poller = Poller() else {
            throw CurlError(.system, "cannot wait for sockets: \(String(cString: strerror(errno)))")
        }
        self.poller = poller
    }

    func clear() {
        for socket in watched { poller.forget(socket) }
        watched = []
        timerDue = nil
        failure = nil
    }

    func fail(_ error: CurlError) { if failure == nil { failure = error } }

    fileprivate func socketChanged(_ socket: Int32, _ what: Int32) {
        guard what != CURL_POLL_REMOVE else {
            if watched.remove(socket) != nil { poller.forget(socket) }
            return
        }
        var events: Poller.Events = []
        if what & CURL_POLL_IN != 0 { events.insert(.read) }
        if what & CURL_POLL_OUT != 0 { events.insert(.write) }
        let isWatched = !watched.insert(socket).inserted
        if !poller.watch(socket, for: events, token: UInt64(socket), isWatched: isWatched) {
            fail(CurlError(.system, "cannot watch a socket: \(String(cString: strerror(errno)))"))
        }
    }

    fileprivate func timerChanged(_ milliseconds: Int) {
        timerDue = milliseconds < 0 ? nil : MonotonicInstant.now + .milliseconds(milliseconds)
    }

    /// Call it before the timer is handled. libcurl sets the next one in that call.
    func timerTaken() { timerDue = nil }
}

/// The watcher behind the context pointer of a callback.
private func owner(_ user: UnsafeMutableRawPointer?) -> MultiWatcher? {
    user.map { Unmanaged<MultiWatcher>.fromOpaque($0).takeUnretainedValue() }
}
