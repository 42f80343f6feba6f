import Metrics
import SubsystemKit

/// The pool's metrics.
struct BrowserMetrics: Sendable {
    enum Recycling: String, CaseIterable { case leases, memory, age, trouble }
    /// What crashed or hung, or `removal` if files could not be deleted.
    enum Crash: String, CaseIterable { case tab, instance, removal }

    private let factory: any MetricsFactory
    /// Running browsers.
    private let instances: Meter
    /// Memory of all browsers.
    private let memory: Meter
    /// Leases so far.
    private let leases: Counter
    /// How long jobs wait for a tab.
    private let leaseWait: Timer
    /// How long a browser takes to start.
    private let start: Timer
    /// Pop-ups that were closed.
    private let popups: Counter
    /// Dialogs of scripts that were answered.
    private let dialogs: Counter
    /// Connections of pages that the address policy refused.
    private let refused: Counter
    /// Navigations to schemes that jobs cannot open.
    private let blocked: Counter
    private let crashes: [Crash: Counter]
    private let recycles: [Recycling: Counter]

    init(_ factory: any MetricsFactory) {
        func counter(_ name: String, _ dimensions: [(String, String)] = []) -> Counter {
            Counter(label: "gaia_browser_\(name)_total", dimensions: dimensions, factory: factory)
        }
        self.factory = factory
        instances = Meter(label: "gaia_browser_instances", factory: factory)
        memory = Meter(label: "gaia_browser_memory_bytes", factory: factory)
        leases = counter("leases")
        leaseWait = Timer(label: "gaia_browser_lease_wait_seconds", factory: factory)
        start = Timer(label: "gaia_browser_start_seconds", factory: factory)
        popups = counter("popups")
        dialogs = counter("dialogs")
        refused = counter("refused_connections")
        blocked = counter("blocked_navigations")
        crashes = Dictionary(label: "what") { counter("crashes", $0) }
        recycles = Dictionary(label: "reason") { counter("recycles", $0) }
        show(BrowserPoolStatus())
    }

    func show(_ status: BrowserPoolStatus) {
        instances.set(status.instances)
        memory.set(status.memoryBytes)
        for (state, count) in [
            ("warm", status.warm), ("leased", status.leased), ("other", status.tabs - status.warm - status.leased),
        ] {
            // Tabs by state.
            Meter(label: "gaia_browser_tabs", dimensions: [("state", state)], factory: factory).set(count)
        }
        // Jobs that wait for a tab.
        Meter(label: "gaia_browser_waiting", factory: factory).set(status.waiting)
    }

    func leased(after wait: Duration) {
        leases.increment()
        leaseWait.record(duration: wait)
    }

    func started(after duration: Duration) { start.record(duration: duration) }

    func crashed(_ what: Crash) { crashes[what]?.increment() }

    /// Browsers that were replaced, by reason.
    func recycled(_ reason: Recycling) { recycles[reason]?.increment() }

    func popup() { popups.increment() }
    func dialog() { dialogs.increment() }
    func refusedConnection() { refused.increment() }
    func blockedNavigation() { blocked.increment() }
}
