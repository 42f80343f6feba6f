/// # CurlClient
///
/// An HTTP/1.1 client for handlers that call external services: libcurl's multi interface with `async`/`await`. It does not
/// retry. The caller sets limits for time and size, and rules for addresses. The server cannot bypass them.
///
/// ```
///  tasks                                 one thread per CurlMulti, owner of every curl handle
///  ─────                                 ────────────────────────────────────────────────────
///  perform(request)
///    check   method, headers, URL
///    submit ▶ Inbox (Mutex) ──eventfd──▶ take the inbox, one wakeup for many requests
///                                        Admission   FIFO per host, round robin over hosts, with a total limit
///                                        Easy        a new handle for each hop
///                                        libcurl ◀──▶ epoll   sockets and curl's timer
///                                          open socket: the guard checks the resolved address
///                                          header, write: bytes counted after decoding
///                                        Redirect    status 3xx: the next hop is checked like the first, and queued again
///    ◀── BodyStream ends ──────────────  result, straight from the thread
///  perform(request, receiving:)
///    ◀── BodyStream ──────────────────  head and body as they arrive, with a limited buffer
///        receiver behind ────────────▶  the transfer pauses until the receiver has caught up
///    request.upload ▶ UploadStream ──▶  the request's body, piece by piece; the transfer pauses until there is one
///
///  task cancelled ──▶ Inbox ──eventfd──▶  the transfer is removed and its connection closed
///  request.timeout ────────────────────▶  a heap of deadlines: includes waiting, DNS and every hop
///  close() ────────────────────────────▶  all transfers end with .closed; the thread is joined
/// ```
///
/// libcurl's handles belong to one thread. `curl_multi_poll` checks every transfer each time, which is expensive when thousands
/// of transfers mostly wait. With epoll and the socket interface, only the sockets that are ready cost time.
///
/// Guarantees:
/// - Only `http` and `https`. Credentials in a URL are refused. No proxy, `.netrc` or cookies from the
///   environment.
/// - The cookies that a redirect sets go with the later hops of that request, and with no other request.
/// - Names are resolved on other threads (libcurl's threaded resolver), unless the request has ``CurlRequest/addresses``. The guard
///   checks the resolved address, not the name. So a name that resolves to a private address is detected, on every hop.
/// - With ``CurlConfiguration/router``, a hop first only resolves its host. Then it is refused, or it starts again, directly or
///   through the proxy.
/// - A request is sent once. There is one exception: if a pooled connection breaks before the first byte of the response, libcurl
///   sends the request again on a new one. It does that only if ``CurlRequest/isRepeatable`` is true.
/// - Errors never contain URL paths, queries, header values or bodies, because these may contain secrets.
///
/// Start with ``CurlMulti/perform(_:)``, ``CurlMulti/perform(_:receiving:)``, ``CurlRequest`` and ``CurlError``.
package enum CurlClient {}
