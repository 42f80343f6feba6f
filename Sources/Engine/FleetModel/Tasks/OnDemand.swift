import Synchronization

/// A resource that exists only while somebody uses it, so that other processes pay nothing for it.
package final class OnDemand<Resource: Sendable>: Sendable {
    private let state = Mutex<(resource: Resource, usedAt: ContinuousClock.Instant)?>(nil)
    private let created = AsyncStream.makeStream(of: Resource.self, bufferingPolicy: .bufferingNewest(1))
    private let idleTime: Duration
    private let make: @Sendable () -> Resource

    package init(idleTime: Duration, make: @escaping @Sendable () -> Resource) {
        (self.idleTime, self.make) = (idleTime, make)
    }

    /// The resource, if it exists. This does not count as a use.
    package var current: Resource? { state.withLock { $0?.resource } }

    /// Returns the resource, and keeps it for the idle time.
    package func use() -> Resource {
        state.withLock { state in
            let resource = state?.resource ?? make()
            if state == nil { created.continuation.yield(resource) }
            state = (resource, .now)
            return resource
        }
    }

    /// Runs `body` for each resource, and cancels it when the resource is idle. After that, or if `body` returns, the next use
    /// creates a new resource.
    package func run(_ body: @escaping @Sendable (Resource) async -> Void) async {
        for await resource in created.stream {
            await withTaskGroup(of: Void.self) { group in
                group.addTask { await body(resource) }
                group.addTask { await self.releaseWhenIdle() }
                await group.next()
                group.cancelAll()
            }
        }
    }

    private func releaseWhenIdle() async {
        while true {
            let end: ContinuousClock.Instant? = state.withLock { state in
                if let usedAt = state?.usedAt, usedAt + idleTime > .now, !Task.isCancelled { return usedAt + idleTime }
                state = nil
                return nil
            }
            guard let end else { return }
            // Cancellation also ends the sleep, and then the loop.
            try? await Task.sleep(until: end, clock: .continuous)
        }
    }
}
