/// The current state of a pool, and its counters since it was created.
package struct BrowserPoolStatus: Sendable, Hashable {
    /// Browsers, including those that are starting or ending.
    package var instances = 0
    /// Tabs that are open or being opened.
    package var tabs = 0
    /// Tabs that are ready for the next job.
    package var warm = 0
    /// Tabs that are lent to jobs.
    package var leased = 0
    /// Jobs that wait for a tab.
    package var waiting = 0
    /// Leases so far.
    package var leases = 0
    /// Pages that crashed.
    package var tabCrashes = 0
    /// Browsers that crashed, or that hung and were killed.
    package var instanceCrashes = 0
    /// Browsers that were replaced because of their leases, memory or age.
    package var recycles = 0
    /// Memory of all browsers in bytes, at the last check.
    package var memoryBytes = 0
    /// Processes of all browsers, at the last check.
    package var processes = 0

    package init() {}
}
