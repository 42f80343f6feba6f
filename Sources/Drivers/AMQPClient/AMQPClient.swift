/// `AMQPClient`: librabbitmq in Swift. It handles messages, not jobs.
///
/// Use ``AMQPConsumer`` to receive and acknowledge messages, ``AMQPPublisher`` to publish with confirms, and ``AMQPSession`` for
/// administration. Consumers and publishers never share a connection, because a broker alarm blocks the connections that publish.
///
/// ```
///  task                     shared, under a short lock            IO thread: the only owner of the connection
///  ----                     --------------------------            --------------------------------------------
///  deliveries.next() <───── AsyncQueue      <──── batches ─────── ChannelMachine <── FrameReader <── librabbitmq <── socket
///  acknowledge(tags) ─────> Inbox           ──── batches ───────> AckTracker ─────> MethodEncoder ─> Outbound ─────> socket
///
///  publish(messages) ─────> Inbox           ──── batches ───────> ConfirmTracker ─> MethodEncoder ─> Outbound ─────> socket
///       <── one continuation per batch ────────────────────────── ConfirmTracker <── ChannelMachine <── librabbitmq <─ socket
///                               │
///                            Wakeup: one write per batch, polled with the socket
/// ```
///
/// - Messages cross threads in batches, never one by one.
/// - ``LinkDriver`` connects, polls, sends heartbeats, detects stalls, and reconnects with full jitter. A ``LinkRole`` adds what
///   is specific to consuming or publishing.
/// - The logic is pure and tested without a broker: ``ChannelMachine``, ``AckTracker``, ``ConfirmTracker``.
/// - librabbitmq does the login, the calls, encoding, decoding and TLS. On plain TCP the module writes the encoded frames itself, a
///   whole batch with one `send`. The library's own sends block, need one system call per frame, and share a timer with
///   receiving. With TLS the same frames go through `amqp_send_frame`, guarded by the ``Watchdog``.
/// - Each new connection has a higher generation number, and each delivery tag contains it. Acknowledgements of an older
///   generation are dropped, because the broker has requeued those messages.
enum AMQPClientOverview {}
