import FleetOperations
import FleetWeb
import NIOCore
import Synchronization

/// The files that `gaia web` is sending and receiving. A transfer can take hours, so it must end with its token and with the process.
final class Transfers: Sendable {
    /// Keep it as long as the transfer runs. A download outlives its route, and its body may never be asked for. So only the release
    /// of this object tells that it is over.
    final class Transfer: Sendable {
        private let end: @Sendable () -> Void

        fileprivate init(end: @escaping @Sendable () -> Void) { self.end = end }

        deinit { end() }
    }

    private struct State {
        var channels: [Int: any Channel] = [:]
        var lastID = 0
        var isShuttingDown = false
    }

    /// Lets small files finish in a shutdown. The clients of large ones continue with another process.
    private static let grace: Duration = .seconds(5)

    private let authenticator: Authenticator
    private let state = Mutex(State())

    init(_ authenticator: Authenticator) { self.authenticator = authenticator }

    func begin(_ call: HTTPCall, within share: Share) throws(Problem) -> Transfer {
        let (portion, channel) = (try share.take(for: call.caller), call.channel)
        let (id, isShuttingDown) = state.withLock { state in
            state.lastID += 1
            state.channels[state.lastID] = channel
            return (state.lastID, state.isShuttingDown)
        }
        if isShuttingDown { channel.close(.all, after: Self.grace) }
        let stopWatching = authenticator.watch(call.caller) { _ in channel.close(promise: nil) }
        return Transfer { [self] in
            stopWatching()
            portion.giveBack()
            state.withLock { $0.channels[id] = nil }
        }
    }

    func endAllSoon() {
        let channels = state.withLock { state in
            state.isShuttingDown = true
            return Array(state.channels.values)
        }
        for channel in channels { channel.close(.all, after: Self.grace) }
    }
}
