import AddressPolicy
import EgressProxy
import ProcessRunner

/// Settings of a browser pool.
package struct BrowserPoolSettings: Sendable {
    /// Whether pages run in Chromium's sandbox.
    package enum Sandbox: String, Sendable, CaseIterable {
        /// Every page's process runs in Chromium's sandbox. If the machine does not support it, no browser starts.
        case required
        /// Pages have all rights of the user that the browser runs as. Only for machines that are sandboxes themselves.
        case off
    }

    /// The browser's program; nil for the first of ``BrowserExecutable/candidates`` that exists.
    package var executable: String?
    /// Maximum number of browsers at once, 1 to 100.
    package var instancesMax = 4
    /// Maximum number of tabs at once, including warm ones, 1 to 10,000.
    package var tabsMax = 64
    /// Maximum number of tabs at once in one browser.
    package var tabsPerInstanceMax = 32
    /// How many tabs to keep open for the next jobs, once the first job has run.
    package var warmTabs = 4
    /// After this many leases a browser gets no more. It is replaced when its last tab is returned.
    package var leasesPerInstanceMax = 1_000
    /// A browser that uses more memory than this gets no more leases. At twice as much it is killed, and the jobs that use it
    /// fail.
    package var instanceMemoryBytesMax = 2 << 30
    /// A browser that is older than this gets no more leases. At twice this age it is killed.
    package var instanceAgeMax: Duration = .seconds(6 * 3_600)
    /// The time limit for starting a browser.
    package var startTimeout: Duration = .seconds(30)
    /// The time limit for commands to the browser. Jobs can set their own.
    package var commandTimeout: Duration = .seconds(15)
    /// How often to check that a browser responds, and how much memory it uses.
    package var checkInterval: Duration = .seconds(10)
    /// A browser that does not respond within this time is killed.
    package var checkTimeout: Duration = .seconds(10)
    /// Maximum number of jobs that can wait for a tab. More get an error.
    package var waitingMax = 1_000
    /// The absolute paths of unpacked extensions. They need the full Chromium.
    package var extensions: [String] = []
    /// A PEM file of certificate authorities that browsers trust in addition to their own.
    package var caFile: String?
    package var sandbox: Sandbox = .required
    /// The user that browsers run as, if this process is root. All browsers of a pool have the same user. Chromium's sandbox does
    /// not work for root.
    package var user: ProgramUser = .separate
    /// The directory for profiles and their locks, as an absolute path. Only this process's user can change it, or it has the
    /// sticky bit, like /tmp.
    package var profileParent = "/tmp"
    /// The addresses that pages can connect to.
    package var addresses = AddressPolicy.globalOnly
    /// The network limits of each lease.
    package var egress: EgressLimits

    package init(egress: EgressLimits = EgressLimits()) { self.egress = egress }
}
