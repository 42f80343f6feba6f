internal import AddressPolicy
internal import CCurl
internal import PortableC
internal import SystemThreads

/// A libcurl handle for one hop, with the data that its callbacks write. Only the client's thread uses it.
///
/// After `configure` libcurl has an unretained pointer to it. The running transfer keeps it alive.
final class Easy {
    enum Mode: Equatable {
        case direct
        /// Only collects the host's `addresses`, and then fails. It opens no connection.
        case lookup
        case proxy(OutboundProxy)
    }

    private enum SocketFailure {
        case refused(CurlAddress)
        case system(errno: Int32)
    }

    let handle: EasyHandle
    let mode: Mode
    private(set) var addresses: [IPAddress] = []
    private let configuration: CurlConfiguration
    let transfer: UInt64
    private let hop: CurlHop
    private(set) var sink: ResponseSink
    /// Filled by callbacks and emptied by the engine.
    private let callbackEvents: CallbackEvents
    private let errorText: UnsafeMutablePointer<CChar>
    private var headerList: UnsafeMutablePointer<curl_slist>?
    private var proxyHeaderList: UnsafeMutablePointer<curl_slist>?
    private var addressList: UnsafeMutablePointer<curl_slist>?
    /// The body to send by callback, see `setBody`.
    private var body: [UInt8] = []
    private var bodyPosition = 0
    private let upload: UploadStream?
    private var opened = 0
    private var socketFailure: SocketFailure?
    private var origin: String { hop.url.origin }
    private var isHTTPS: Bool { hop.url.isHTTPS }
    /// Set if the response is an error page of the proxy.
    private var proxyFailure: ProxyFailure?
    /// Whether the server may have got the request. The bytes of a handshake with a proxy do not count.
    private(set) var mayHaveArrived = false
    /// Whether libcurl holds back received data because we were not ready for it.
    private(set) var hasHeldBackData = false
    private let watchesIdleness: Bool
    /// When data was last received. Updated only for requests with an idle timeout.
    private(set) var receivedAt: MonotonicInstant?

    init(
        _ mode: Mode, for transfer: Transfer, _ configuration: CurlConfiguration, callbackEvents: CallbackEvents
    ) throws(CurlError) {
        handle = try EasyHandle()
        self.mode = mode
        self.transfer = transfer.id
        hop = transfer.hop
        upload = transfer.upload
        self.configuration = configuration
        self.callbackEvents = callbackEvents
        let request = transfer.request
        watchesIdleness = request.idleTimeout != nil
        sink = ResponseSink(
            limits: .init(
                bodyBytes: request.maxResponseBytes, headerBytes: configuration.maxResponseHeaderBytes,
                // A caller that sets Accept-Encoding gets the body undecoded.
                decodes: request.acceptEncoding && !Easy.namesCodings(transfer.hop),
                handOverBytes: transfer.isStreamed ? min(request.receiveWindow, Easy.handOverBytesMax) : nil))
        errorText = .allocate(capacity: Int(CURL_ERROR_SIZE))
        errorText.initialize(repeating: 0, count: Int(CURL_ERROR_SIZE))
    }

    deinit {
        // Otherwise libcurl would write to the freed memory while it closes the handle.
        curl_easy_reset(handle.raw)
        curl_slist_free_all(headerList)
        curl_slist_free_all(proxyHeaderList)
        curl_slist_free_all(addressList)
        errorText.deallocate()
    }

    /// Sets every option for one hop.
    func configure(connectTimeout: Duration) throws(CurlError) {
        let me = Unmanaged.passUnretained(self).toOpaque()
        try handle.set(CURLOPT_PRIVATE, pointer: me)
        try handle.set(CURLOPT_ERRORBUFFER, pointer: errorText)
        try setRules()
        try setCallbacks(me)
        try handle.set(CURLOPT_URL, hop.url.text)
        try handle.set(CURLOPT_USERAGENT, configuration.userAgent)
        // At least 1 ms: 0 would mean libcurl's own default of five minutes.
        try handle.set(CURLOPT_CONNECTTIMEOUT_MS, max(1, Int(connectTimeout / .milliseconds(1))))
        if hop.url.isHTTPS { try setTLS(caFile: hop.request.caFile) }
        try setMethod(me)
        try setHeaders()
        switch mode {
        case .direct: try setAddresses()
        case .lookup:
            // On a pooled connection, libcurl would send the request.
            try handle.set(CURLOPT_FRESH_CONNECT, 1)
            try handle.set(CURLOPT_CONNECTTIMEOUT_MS, Int(OutboundProxy.lookupTimeout / .milliseconds(1)))
        case .proxy(let proxy): try setProxy(proxy)
        }
    }

    /// Puts the caller's addresses into libcurl's cache of names, in place of older ones.
    private func setAddresses() throws(CurlError) {
        guard let addresses = hop.request.addresses else { return }
        guard !addresses.isEmpty else { return try handle.set(CURLOPT_DNS_CACHE_TIMEOUT, 0) }
        let list = addresses.map { $0.isIPv6 ? "[\($0)]" : "\($0)" }.joined(separator: ",")
        // Without the plus sign the entry would never expire, and the cache would grow with each host.
        addressList = curl_slist_append(nil, "+\(hop.url.host):\(hop.url.port):\(list)")
        guard addressList != nil else { throw CurlError(.system, "out of memory for addresses") }
        try handle.check(CURLOPT_RESOLVE, ccurl_easy_set_list(handle.raw, CURLOPT_RESOLVE, addressList))
    }

    private func setProxy(_ proxy: OutboundProxy) throws(CurlError) {
        try handle.set(CURLOPT_PROXY, "http://\(proxy)")
        // Otherwise the variable no_proxy would make libcurl connect directly, without the guard.
        try handle.set(CURLOPT_NOPROXY, "")
        try handle.set(CURLOPT_SUPPRESS_CONNECT_HEADERS, 1)
        // After an empty response, Tinyproxy passes the next request on its connection to the previous server. That server would get
        // another job's request and the proxy's password.
        if !isHTTPS { try handle.set(CURLOPT_FORBID_REUSE, 1) }
        guard let authorization = proxy.authorization else { return }
        proxyHeaderList = curl_slist_append(nil, authorization)
        guard proxyHeaderList != nil else { throw CurlError(.system, "out of memory for headers") }
        try handle.check(CURLOPT_PROXYHEADER, ccurl_easy_set_list(handle.raw, CURLOPT_PROXYHEADER, proxyHeaderList))
    }

    private func setRules() throws(CurlError) {
        // libcurl must not use signals. They are blocked on this thread.
        try handle.set(CURLOPT_NOSIGNAL, 1)
        try handle.set(CURLOPT_PROTOCOLS_STR, hop.url.isHTTPS ? "https" : "http")
        try handle.set(CURLOPT_FOLLOWLOCATION, 0)
        try handle.set(CURLOPT_DISALLOW_USERNAME_IN_URL, 1)
        // An empty string, unlike nil, makes libcurl ignore http_proxy and similar environment variables.
        try handle.set(CURLOPT_PROXY, "")
        // In libcurl 7.88 a truncated HTTP/2 transfer can look complete.
        try handle.set(CURLOPT_HTTP_VERSION, Int(CURL_HTTP_VERSION_1_1))
        // A removed transfer must not wait for its resolver thread, which cannot be interrupted.
        try handle.set(CURLOPT_QUICK_EXIT, 1)
        try handle.set(CURLOPT_TCP_KEEPALIVE, 1)
        // If a server closes an idle connection just as we send on it, we cannot know whether it has read the request. So a request
        // that cannot be repeated takes only a connection that was used a moment ago.
        let idleSeconds = hop.request.isSentOnce ? 1 : Int(configuration.idleConnectionTimeout.components.seconds)
        try handle.set(CURLOPT_MAXAGE_CONN, max(1, idleSeconds))
    }

    private func setTLS(caFile: String?) throws(CurlError) {
        try handle.set(CURLOPT_SSLVERSION, Int(CURL_SSLVERSION_TLSv1_2))
        try handle.set(CURLOPT_SSL_VERIFYPEER, 1)
        try handle.set(CURLOPT_SSL_VERIFYHOST, 2)
        guard let caFile else { return }
        try handle.set(CURLOPT_CAINFO, caFile)
        // Otherwise the system's certificate authorities would still be trusted too.
        try handle.set(CURLOPT_CAPATH, nil)
        // By default libcurl keeps the file's content for a day, and so would not notice a new authority. This is in seconds.
        try handle.set(CURLOPT_CA_CACHE_TIMEOUT, 1)
    }

    private func setMethod(_ me: UnsafeMutableRawPointer) throws(CurlError) {
        let method = hop.request.method
        let hasBody = !(hop.request.body ?? []).isEmpty || upload != nil || ["POST", "PUT", "PATCH"].contains(method)
        if method == "HEAD" {
            try handle.set(CURLOPT_NOBODY, 1)
        } else if hasBody {
            try setBody(me)
            if method != "POST" { try handle.set(CURLOPT_CUSTOMREQUEST, method) }
        } else {
            try handle.set(CURLOPT_HTTPGET, 1)
            if method != "GET" { try handle.set(CURLOPT_CUSTOMREQUEST, method) }
        }
    }

    /// libcurl resends a request if a pooled connection breaks before the first byte of the response. Some requests must not be
    /// sent twice. Their body is sent by callbacks that refuse to rewind, which prevents it. Without a body there is nothing to
    /// rewind, so a new connection is used.
    private func setBody(_ me: UnsafeMutableRawPointer) throws(CurlError) {
        let body = hop.request.body ?? []
        try handle.set(CURLOPT_POST, 1)
        try handle.set(CURLOPT_POSTFIELDSIZE_LARGE, offset: upload.map { Int($0.length) } ?? body.count)
        if upload != nil {
            // If a pooled connection breaks before its first write, libcurl continues on another one without the bytes that it has
            // already taken.
            try handle.set(CURLOPT_FRESH_CONNECT, 1)
            try setReading(me)
        } else if hop.request.isRepeatable {
            try body.withUnsafeBufferPointer { bytes throws(CurlError) in
                // libcurl copies the body, so headers and a small body fit into one packet. An empty array may have a nil
                // pointer, which would mean "use the callback".
                let start = bytes.baseAddress.map { UnsafeRawPointer($0) } ?? UnsafeRawPointer(errorText)
                try handle.set(CURLOPT_COPYPOSTFIELDS, pointer: UnsafeMutableRawPointer(mutating: start))
            }
        } else if body.isEmpty {
            try handle.set(CURLOPT_COPYPOSTFIELDS, "")
            try handle.set(CURLOPT_FRESH_CONNECT, 1)
        } else {
            self.body = body
            try setReading(me)
        }
    }

    private func setReading(_ me: UnsafeMutableRawPointer) throws(CurlError) {
        let onRead: curl_read_callback = { room, size, count, user in
            owner(user)?.give(UnsafeMutableRawBufferPointer(start: room, count: size * count))
                ?? Int(CURL_READFUNC_ABORT)
        }
        let refuseRewind: curl_seek_callback = { _, _, _ in CURL_SEEKFUNC_FAIL }
        try handle.set(CURLOPT_READDATA, pointer: me)
        try handle.check(CURLOPT_READFUNCTION, ccurl_easy_set_read(handle.raw, onRead))
        try handle.set(CURLOPT_SEEKDATA, pointer: me)
        try handle.check(CURLOPT_SEEKFUNCTION, ccurl_easy_set_seek(handle.raw, refuseRewind))
    }

    private func setHeaders() throws(CurlError) {
        for header in hop.headers { try append(HeaderRules.line(header.name, header.value)) }
        // libcurl's own option would also decode the response; see ContentDecoder.
        if sink.limits.decodes { try append("Accept-Encoding: gzip, deflate") }
        // Do not wait for 100 Continue: it costs a round trip, or a second if the server never sends it.
        try append("Expect:")
        if !hop.request.headers.contains(where: { equalIgnoringCase($0.name, "Content-Type") }) {
            // Otherwise libcurl would send a Content-Type for forms.
            try append("Content-Type:")
        }
        try handle.check(CURLOPT_HTTPHEADER, ccurl_easy_set_list(handle.raw, CURLOPT_HTTPHEADER, headerList))
    }

    private static func namesCodings(_ hop: CurlHop) -> Bool {
        hop.request.headers.contains { equalIgnoringCase($0.name, "Accept-Encoding") }
    }

    private func append(_ line: String) throws(CurlError) {
        guard let longer = curl_slist_append(headerList, line) else {
            throw CurlError(.system, "out of memory for headers")
        }
        headerList = longer
    }

    private func setCallbacks(_ me: UnsafeMutableRawPointer) throws(CurlError) {
        let onBody: curl_write_callback = { data, size, count, user in
            owner(user)?.take(body: UnsafeRawBufferPointer(start: data, count: size * count)) ?? 0
        }
        let onHeader: curl_write_callback = { data, size, count, user in
            let line = UnsafeRawBufferPointer(start: data, count: size * count)
            return owner(user)?.take(header: line) == true ? line.count : 0
        }
        let onSocket: curl_opensocket_callback = { user, _, target in
            guard let easy = owner(user), let target else { return CURL_SOCKET_BAD }
            return easy.openSocket(target)
        }
        // Called just before the request is sent. This also covers pooled connections, which open no socket and need no lookup.
        let onConnection: curl_prereq_callback = { user, _, _, _, _ in
            owner(user)?.noteLookup()
            owner(user)?.mayHaveArrived = true
            return CURL_PREREQFUNC_OK
        }
        try handle.set(CURLOPT_WRITEDATA, pointer: me)
        try handle.check(CURLOPT_WRITEFUNCTION, ccurl_easy_set_write(handle.raw, CURLOPT_WRITEFUNCTION, onBody))
        try handle.set(CURLOPT_HEADERDATA, pointer: me)
        try handle.check(CURLOPT_HEADERFUNCTION, ccurl_easy_set_write(handle.raw, CURLOPT_HEADERFUNCTION, onHeader))
        try handle.set(CURLOPT_OPENSOCKETDATA, pointer: me)
        try handle.check(CURLOPT_OPENSOCKETFUNCTION, ccurl_easy_set_open_socket(handle.raw, onSocket))
        try handle.set(CURLOPT_PREREQDATA, pointer: me)
        try handle.check(CURLOPT_PREREQFUNCTION, ccurl_easy_set_prerequest(handle.raw, onConnection))
    }

    /// Number of sockets opened for this hop, and of bytes sent and received.
    var traffic: (opened: Int, sent: Int, received: Int) {
        (
            opened, handle.long(CURLINFO_REQUEST_SIZE) + handle.offset(CURLINFO_SIZE_UPLOAD_T),
            handle.long(CURLINFO_HEADER_SIZE) + handle.offset(CURLINFO_SIZE_DOWNLOAD_T)
        )
    }

    /// Whether the request may have left this machine.
    var mayHaveBeenSent: Bool {
        handle.microseconds(CURLINFO_PRETRANSFER_TIME_T) > .zero || handle.long(CURLINFO_REQUEST_SIZE) > 0
    }

    func takeBody() -> [UInt8] { sink.takeBody() }

    /// The limit for buffered data during one turn. libcurl can call back up to a hundred times before it returns.
    private static let handOverBytesMax = 64 << 10

    /// Pauses reading.
    ///
    /// - Returns: false if the transfer has no connection any more, for example because it has just ended.
    func pause() -> Bool { hasHeldBackData || curl_easy_pause(handle.raw, CURLPAUSE_RECV) == CURLE_OK }

    /// Continues reading. libcurl first delivers the data that it held back.
    ///
    /// - Returns: the error if that data was refused. The transfer must then be ended, because libcurl does not continue it.
    func unpause() -> CurlError? {
        hasHeldBackData = false
        // This also fails for a transfer that has just ended, which is harmless.
        return curl_easy_pause(handle.raw, CURLPAUSE_CONT) == CURLE_OK ? nil : withOrigin(sink.refusal)
    }

    /// Continues an upload that has waited for its next piece. One call of libcurl sets the state of both directions.
    func resumeSending(isReceivingPaused: Bool) {
        // This fails for a transfer that has just ended, which is harmless.
        _ = curl_easy_pause(handle.raw, isReceivingPaused || hasHeldBackData ? CURLPAUSE_RECV : CURLPAUSE_CONT)
    }

    /// The error for a libcurl result; nil if the hop succeeded.
    func error(_ code: CURLcode) -> CurlError? {
        if let failure = failureOfProxy(code) {
            let kind: CurlError.Kind =
                switch failure.kind {
                case .unusable: .proxy
                case .refused: .proxyRefused
                case .unreachable: .connect
                }
            return CurlError(kind, "\(origin): \(failure.message)")
        }
        if code == CURLE_OK { return sink.isInBody ? nil : withOrigin(sink.missing) }
        if let refusal = withOrigin(sink.refusal) { return refusal }
        // libcurl refuses header lines of 100 KiB and reports that it is out of memory (since 8.6: CURLE_TOO_LARGE, 100).
        if code == CURLE_OUT_OF_MEMORY || code.rawValue == 100, mayHaveBeenSent, !sink.isInBody {
            return CurlError(
                .tooLarge,
                "\(origin): the response has more than \(sink.limits.headerBytes) bytes of headers, in a single line")
        }
        if code == CURLE_COULDNT_CONNECT, opened == 0, let socketFailure {
            switch socketFailure {
            case .refused(let address):
                return CurlError(
                    .addressRefused,
                    "\(origin): the host resolves to \(address.ip), and connections to this address are not allowed")
            case .system(let number):
                return CurlError(.system, "\(origin): cannot open a socket: \(String(cString: strerror(number)))")
            }
        }
        let systemError = Int32(truncatingIfNeeded: handle.long(CURLINFO_OS_ERRNO))
        if code == CURLE_COULDNT_CONNECT, Self.ownErrors.contains(systemError) {
            return CurlError(
                .system, code: Int(code.rawValue),
                "\(origin): this machine cannot connect: \(String(cString: strerror(systemError)))")
        }
        return CurlLibrary.error(
            code, detail: String(cString: errorText), origin: origin, mayHaveBeenSent: mayHaveBeenSent)
    }

    private func failureOfProxy(_ code: CURLcode) -> ProxyFailure? {
        guard case .proxy(let proxy) = mode, code != CURLE_OK, socketFailure == nil else { return nil }
        if let proxyFailure { return proxyFailure }
        let tunnelStatus = handle.long(CURLINFO_HTTP_CONNECTCODE)
        guard tunnelStatus == 0 else { return tunnelStatus < 300 ? nil : ProxyFailure(proxy, status: tunnelStatus) }
        // While CONNECT has no answer, a timeout can be the target's fault. Any other error is the proxy's.
        let isTunnelBroken = isHTTPS && opened > 0 && code != CURLE_OPERATION_TIMEDOUT
        guard !mayHaveBeenSent || isTunnelBroken else { return nil }
        return ProxyFailure(unusable: proxy, String(cString: curl_easy_strerror(code)))
    }

    /// Errors of connect(2) when this machine has run out of ports, memory or file descriptors.
    private static let ownErrors = [EADDRNOTAVAIL, ENOBUFS, ENOMEM, EMFILE, ENFILE]

    /// The error if the response is incomplete although its connection was closed cleanly.
    var missing: CurlError? { withOrigin(sink.missing) }

    /// The error if the server has accepted a request although it does not have the whole upload.
    var unsent: CurlError? {
        guard let progress = uploadProgress, sink.status < 300 || hop.becomesGet(after: sink.status) else { return nil }
        return CurlError(
            .badAnswer, "\(origin): the server answered \(sink.status) before it had the whole request (\(progress))")
    }

    /// Nil unless a part of the upload has not been sent.
    private var uploadProgress: String? {
        let sent = handle.offset(CURLINFO_SIZE_UPLOAD_T)
        guard let length = upload?.length, sent < length else { return nil }
        return "\(sent) of \(length) bytes sent"
    }

    /// Adds the origin to the message.
    private func withOrigin(_ error: CurlError?) -> CurlError? {
        guard var error else { return nil }
        error.message = "\(origin): \(error.message)"
        return error
    }

    /// The current phase, for the message of a timeout.
    var progress: String {
        if sink.status > 0 { return "while receiving the response (\(sink.bodyBytes) bytes of body so far)" }
        if mayHaveBeenSent, let uploadProgress { return "while sending the request (\(uploadProgress))" }
        if mayHaveBeenSent { return "while waiting for the response" }
        if case .proxy(let proxy) = mode { return "while connecting to the proxy \(proxy)" }
        if handle.microseconds(CURLINFO_CONNECT_TIME_T) > .zero { return "during the TLS handshake" }
        return handle.microseconds(CURLINFO_NAMELOOKUP_TIME_T) > .zero
            ? "while connecting" : "during the DNS lookup"
    }

    // MARK: Callbacks of libcurl

    private func take(header line: UnsafeRawBufferPointer) -> Bool {
        noteReceived()
        guard sink.takeHeader(line) else { return false }
        guard case .proxy(let proxy) = mode, !isHTTPS, sink.isInBody else { return true }
        proxyFailure = ProxyFailure(proxy, status: sink.status, headers: sink.headers)
        // A proxy also answers 5xx if the server has read the request, and then closed the connection or stayed silent.
        if let proxyFailure, proxyFailure.kind != .unreachable || hasProxyFailedToConnect { mayHaveArrived = false }
        // The receiver must not get the proxy's page.
        if proxyFailure != nil { sink = ResponseSink(limits: sink.limits) }
        return proxyFailure == nil
    }

    private var hasProxyFailedToConnect: Bool {
        sink.headers.contains { name, value in
            equalIgnoringCase(name, "X-Squid-Error")
                && ["ERR_CONNECT_FAIL", "ERR_DNS_FAIL"].contains(where: value.hasPrefix)
        }
    }

    /// - Returns: the result for libcurl's write callback.
    private func take(body bytes: UnsafeRawBufferPointer) -> Int {
        noteReceived()
        if !sink.isFull {
            guard sink.takeBody(bytes) else { return 0 }
            if !sink.wantsBytesAgain { return bytes.count }
        }
        // libcurl keeps these bytes and passes them again later.
        hasHeldBackData = true
        return Int(CURL_WRITEFUNC_PAUSE)
    }

    private func noteReceived() {
        if watchesIdleness { receivedAt = .now }
        if sink.limits.handOverBytes != nil { callbackEvents.received.insert(transfer) }
    }

    private func give(_ room: UnsafeMutableRawBufferPointer) -> Int {
        if let upload { return upload.take(into: room) ?? Int(CURL_READFUNC_PAUSE) }
        let count = min(room.count, body.count - bodyPosition)
        body.withUnsafeBytes {
            room.copyMemory(from: UnsafeRawBufferPointer(rebasing: $0[bodyPosition..<(bodyPosition + count)]))
        }
        bodyPosition += count
        return count
    }

    private func noteLookup() { callbackEvents.lookedUp.append(transfer) }

    /// Opens every connection, after the name was resolved.
    private func openSocket(_ target: UnsafePointer<curl_sockaddr>) -> curl_socket_t {
        noteLookup()
        let ip = ccurl_socket_address(target).flatMap { IPAddress.read(socketAddress: UnsafeRawPointer($0)) }
        let address = ip.map { CurlAddress($0, port: hop.url.port, urlHost: hop.url.host) }
        if mode == .lookup {
            if let address { addresses.append(address.ip) }
            return CURL_SOCKET_BAD
        }
        if mode == .direct, let addressGuard = configuration.resolveGuard {
            guard let address, addressGuard(address) else {
                if let address { socketFailure = .refused(address) }
                return CURL_SOCKET_BAD
            }
        }
        // Child processes would inherit a socket opened by libcurl.
        let descriptor = gaia_socket(target.pointee.family, target.pointee.socktype, target.pointee.protocol)
        if descriptor < 0 { socketFailure = .system(errno: errno) } else { opened += 1 }
        return descriptor
    }
}

/// Events from libcurl's callbacks during one turn.
final class CallbackEvents {
    /// Transfers whose host was resolved.
    var lookedUp: [UInt64] = []
    /// Transfers with new data for their receiver.
    var received: Set<UInt64> = []
}

/// The object behind the context pointer of a callback. The engine keeps it alive.
private func owner(_ user: UnsafeMutableRawPointer?) -> Easy? {
    user.map { Unmanaged<Easy>.fromOpaque($0).takeUnretainedValue() }
}
