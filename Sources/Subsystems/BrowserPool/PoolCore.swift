import DevTools
import Metrics
import RootedFiles
import Synchronization
import SystemThreads

/// Performs the actions that ``PoolState`` decides.
final class PoolCore: Sendable {
    private typealias Lease = Result<BrowserTab, BrowserPoolError>

    private struct Inner {
        var state: PoolState
        var instances: [Int: BrowserInstance] = [:]
        var tabs: [Int: BrowserTab] = [:]
        var waiters: [UInt64: OneShot<Lease>] = [:]
        /// Why the last browser failed to start.
        var launchError: BrowserPoolError?
        var counts = BrowserPoolStatus()
    }

    let environment: BrowserInstance.Environment
    let profiles: ProfileDirectories
    let threads: FileThreads
    private let inner: Mutex<Inner>
    private let waiterIDs = Atomic<UInt64>(0)
    /// Actions to perform, in order. There are never more than tabs and browsers, because each has only one at a time.
    private let actions: AsyncStream<PoolState.Action>
    private let actionInput: AsyncStream<PoolState.Action>.Continuation

    private var settings: BrowserPoolSettings { environment.settings }
    private var metrics: BrowserMetrics { environment.metrics }

    init(_ environment: BrowserInstance.Environment, profiles: ProfileDirectories, threads: FileThreads) {
        self.environment = environment
        self.profiles = profiles
        self.threads = threads
        inner = Mutex(Inner(state: PoolState(environment.settings)))
        (actions, actionInput) = AsyncStream.makeStream()
    }

    // MARK: Leases

    func lease(within limit: Duration) async throws(BrowserPoolError) -> BrowserTab {
        let start = ContinuousClock.now
        let id = waiterIDs.add(1, ordering: .relaxed).newValue
        let answer = OneShot<Lease>()
        requestTab(id, answer)
        // Start the timer only now, when the waiter is registered: it fires only once.
        let timer = startTimer(limit) {
            self.reject(id, BrowserPoolError(.exhausted, "no browser tab became free within \(limit)"))
        }
        defer { timer.cancel() }
        let tab = try await answer.waitUncancelled(onCancel: { reject(id, Self.cancelled) }).get()
        metrics.leased(after: .now - start)
        return tab
    }

    func release(_ tab: BrowserTab) { apply { $0.state.release(tab.number) } }

    private static let cancelled = BrowserPoolError(.cancelled, "the task was cancelled")

    private func requestTab(_ id: UInt64, _ answer: OneShot<Lease>) {
        var refusal: BrowserPoolError?
        apply { inner in
            if inner.state.isClosed {
                refusal = BrowserPoolError(.closed, "the browser pool is closed")
            } else if let actions = inner.state.request(id) {
                inner.waiters[id] = answer
                return actions
            } else {
                refusal = BrowserPoolError(
                    .exhausted, "\(settings.waitingMax) jobs already wait for a browser tab; try again later")
            }
            return []
        }
        if let refusal { answer.set(.failure(refusal)) }
    }

    private func reject(_ id: UInt64, _ error: BrowserPoolError) {
        let waiter = inner.withLock { inner in
            inner.state.cancel(id) ? inner.waiters.removeValue(forKey: id) : nil
        }
        waiter?.set(.failure(error))
    }

    // MARK: Events and actions

    /// Updates the state with an event, and performs the resulting actions.
    private func apply(_ event: (inout Inner) -> [PoolState.Action]) {
        let (answers, rest, isOver) = inner.withLock { inner in
            let actions = event(&inner)
            var answers: [(OneShot<Lease>, Lease)] = []
            var rest: [PoolState.Action] = []
            for action in actions {
                switch action {
                case .lend(let number, let waiter):
                    guard let tab = inner.tabs[number], let waiter = inner.waiters.removeValue(forKey: waiter) else {
                        preconditionFailure("a lent tab must be open, and its job must be waiting")
                    }
                    inner.counts.leases += 1
                    answers.append((waiter, .success(tab)))
                case .noteRecycling:
                    inner.counts.recycles += 1
                    metrics.recycled(.leases)
                case .refuse(let waiters):
                    let error = Self.refusal(inner)
                    answers += waiters.compactMap { inner.waiters.removeValue(forKey: $0) }.map {
                        ($0, .failure(error))
                    }
                case .startInstance, .endInstance, .openTab, .closeTab: rest.append(action)
                }
            }
            return (answers, rest, inner.state.isClosed && inner.state.instances.isEmpty)
        }
        for (waiter, answer) in answers { waiter.set(answer) }
        for action in rest { actionInput.yield(action) }
        if isOver { actionInput.finish() }
        metrics.show(status)
    }

    private static func refusal(_ inner: Inner) -> BrowserPoolError {
        if inner.state.isClosed { return BrowserPoolError(.closed, "the browser pool was closed") }
        return inner.launchError ?? BrowserPoolError(.launchFailed, "browsers start, but cannot open tabs")
    }

    var status: BrowserPoolStatus {
        inner.withLock { inner in
            var status = inner.counts
            status.instances = inner.state.instances.count
            status.tabs = inner.state.tabs.count
            status.warm = inner.state.warm.count
            status.leased = inner.state.tabs.values.count { $0.phase == .leased }
            status.waiting = inner.state.waiters.count
            status.memoryBytes = inner.state.instances.values.reduce(0) { $0 + $1.memoryBytes }
            status.processes = inner.state.instances.values.reduce(0) { $0 + $1.processes }
            return status
        }
    }

    /// Process ids of the browsers that have started.
    var processes: [Int32] { inner.withLock { inner in inner.instances.values.compactMap(\.processID) } }

    /// Runs until the pool is closed and everything has ended.
    func run() async {
        await withDiscardingTaskGroup { group in
            for await action in actions { group.addTask { await self.carryOut(action) } }
        }
        await environment.runner.close()
        await environment.proxy.close()
        await removeFiles { [profiles] in try profiles.removeAll() }
        await threads.close()
    }

    func close() { apply { $0.state.isClosed ? [] : $0.state.close() } }

    private func carryOut(_ action: PoolState.Action) async {
        switch action {
        case .startInstance(let number): await runInstance(number)
        case .endInstance(let number):
            inner.withLock { $0.instances[number] }?.connection.close("the browser was closed by its pool")
        case .openTab(let tab, let instance): await open(tab, instance)
        case .closeTab(let tab): await close(tab)
        case .lend, .refuse, .noteRecycling: break
        }
    }

    // MARK: Tabs

    private func open(_ number: Int, _ instanceNumber: Int) async {
        guard let instance = inner.withLock({ $0.instances[instanceNumber] }) else { return }
        do {
            let tab = try await instance.openTab(number) { [weak self] in self?.crashed(number) }
            apply { inner in
                inner.tabs[number] = tab
                return inner.state.opened(number)
            }
        } catch let error as DevToolsError where error.reason == .closed {
            // Its browser has ended, and that event removes the tab.
        } catch {
            inner.withLock { inner in
                inner.launchError = BrowserPoolError(.launchFailed, "a browser cannot open tabs: \(error)")
            }
            if inner.withLock({ $0.state.isWanted(instanceNumber) }) { metrics.recycled(.trouble) }
            apply { $0.state.openingFailed(number) }
        }
    }

    private func crashed(_ number: Int) {
        metrics.crashed(.tab)
        inner.withLock { $0.counts.tabCrashes += 1 }
        apply { $0.state.crashed(number) }
    }

    private func close(_ number: Int) async {
        let (tab, instance) = inner.withLock { inner in
            let tab = inner.tabs.removeValue(forKey: number)
            return (tab, inner.state.tabs[number].map { $0.instance }.flatMap { inner.instances[$0] })
        }
        guard let tab else { return }
        tab.group.detach()
        if let instance {
            do { try await instance.close(tab) } catch {
                // The browser may still have the job's data, so it gets no more leases.
                recycle(instance.number, .trouble)
            }
        }
        apply { $0.state.closed(number) }
    }

    // MARK: Instances

    private func recycle(_ number: Int, _ reason: BrowserMetrics.Recycling) {
        guard inner.withLock({ $0.state.instances[number]?.phase == .ready }) else { return }
        metrics.recycled(reason)
        inner.withLock { $0.counts.recycles += 1 }
        apply { $0.state.drain(number) }
    }

    /// Runs a browser, from creating its profile to deleting it.
    private func runInstance(_ number: Int) async {
        let start = ContinuousClock.now
        let started = OneShot<Void>()
        do {
            let owner = environment.account.map { ($0.userID, $0.groupID) }
            let files = environment.authorities?.files ?? [:]
            let profile = try await threads.run { [profiles] in try profiles.make(number, with: files, owner: owner) }
            let instance = try BrowserInstance(number, profile: profile, environment)
            inner.withLock { $0.instances[number] = instance }
            if inner.withLock({ !$0.state.isWanted(number) }) { instance.connection.close("the pool was closed") }
            await withTaskGroup(of: Void.self) { group in
                group.addTask { [self] in
                    let error = await instance.run()
                    if started.value == nil { inner.withLock { $0.launchError = instance.refusal ?? error } }
                }
                group.addTask { _ = await instance.connection.waitUntilClosed() }
                group.addTask { [self] in
                    do {
                        try await instance.start()
                        started.set(())
                        metrics.started(after: .now - start)
                        apply { $0.state.started(number) }
                        try await watch(instance, since: start)
                    } catch {
                        apply { $0.state.lost(number) }
                        instance.connection.close("the browser does not respond: \(error)")
                    }
                }
                // When one of these ends, end the others too: a browser needs its process and its connection.
                await group.next()
                instance.connection.close("the browser was closed")
                group.cancelAll()
            }
        } catch {
            inner.withLock { inner in
                inner.launchError =
                    error as? BrowserPoolError ?? BrowserPoolError(.launchFailed, "cannot start a browser: \(error)")
            }
        }
        cleanUp(number, started.value != nil)
        await removeFiles { [profiles] in try profiles.remove(number) }
        apply { $0.state.ended(number, wasStarting: started.value == nil) }
    }

    /// Releases the tabs of a browser that has ended.
    private func cleanUp(_ number: Int, _ hadStarted: Bool) {
        let (tabs, wasWanted) = inner.withLock { inner in
            inner.instances[number] = nil
            let numbers = inner.state.tabs.filter { $0.value.instance == number }.keys
            // The tabs are closed below. A job that still uses one notices when its commands fail.
            return (numbers.compactMap { inner.tabs.removeValue(forKey: $0) }, inner.state.isWanted(number))
        }
        for tab in tabs { tab.group.detach() }
        if wasWanted && hadStarted {
            metrics.crashed(.instance)
            inner.withLock { $0.counts.instanceCrashes += 1 }
        }
    }

    /// Checks a browser at intervals, until it does not respond or uses too much memory.
    private func watch(_ instance: BrowserInstance, since start: ContinuousClock.Instant) async throws {
        while true {
            try await Task.sleep(for: settings.checkInterval)
            try await instance.check()
            if let process = instance.processID {
                let (bytes, processes) = try await threads.run { ProcessTreeMemory.size(of: process) }
                apply { inner in
                    inner.state.measured(instance.number, bytes: bytes, processes: processes)
                    return []
                }
                // Do not recycle a browser that is too large before its first lease: the next one would be too.
                let isUsed = inner.withLock { ($0.state.instances[instance.number]?.leases ?? 0) > 0 }
                if isUsed, bytes > settings.instanceMemoryBytesMax { recycle(instance.number, .memory) }
                if bytes > 2 * settings.instanceMemoryBytesMax {
                    throw BrowserPoolError(.launchFailed, "its processes use \(bytes) bytes of memory")
                }
            }
            if .now - start > settings.instanceAgeMax { recycle(instance.number, .age) }
        }
    }

    /// Errors here must not stop the pool: the next pool deletes what is left.
    private func removeFiles(_ body: @escaping @Sendable () throws -> Void) async {
        do { try await threads.run(body) } catch { metrics.crashed(.removal) }
    }
}
