import Glibc

/// Finds the browser's program.
package enum BrowserExecutable {
    /// The headless shell comes first. It opens pages with a fraction of the time and memory of the full browser, which creates
    /// an invisible window for each. But it cannot load extensions.
    package static let candidates = [
        "/usr/lib/chromium/chromium-headless-shell", "/usr/lib/chromium/chromium", "/opt/google/chrome/chrome",
    ]

    /// Whether it is the headless shell, which needs no `--headless`.
    static func isShell(_ path: String) -> Bool { path.hasSuffix("headless-shell") || path.hasSuffix("headless_shell") }

    static func located(_ settings: BrowserPoolSettings) throws(BrowserPoolError) -> String {
        if let path = settings.executable {
            guard access(path, X_OK) == 0 else {
                throw BrowserPoolError(
                    .launchFailed, "\(path) cannot be executed; set browser.executable to Chromium's program")
            }
            guard settings.extensions.isEmpty || !isShell(path) else {
                throw BrowserPoolError(
                    .badSetting,
                    "browser.extensions needs the full Chromium, but browser.executable is the headless shell")
            }
            return path
        }
        let usable = candidates.filter { settings.extensions.isEmpty || !isShell($0) }
        for path in usable where access(path, X_OK) == 0 { return path }
        guard settings.extensions.isEmpty else {
            throw BrowserPoolError(
                .launchFailed, "browser.extensions needs the full Chromium; install Debian's package chromium")
        }
        throw BrowserPoolError(
            .launchFailed,
            "no browser is installed; install Debian's package chromium-headless-shell, or set browser.executable to Chromium's program"
        )
    }
}

/// Checks whether Chromium's sandbox can work. It needs user namespaces. Chromium's other sandbox (`chrome-sandbox`) is a
/// set-user-id program, and programs that the worker starts cannot gain privileges.
enum SandboxCheck {
    /// Returns what is missing and what to do; nil if the sandbox can work.
    static func problem(isRoot: Bool, read: (String) -> String? = ProcessTreeMemory.content) -> String? {
        if isRoot {
            return
                "Chromium's sandbox does not work for root; set browser.user to another user, or browser.sandbox to off"
        }
        func number(_ path: String) -> Int? {
            read(path).flatMap { Int($0.split(whereSeparator: \.isWhitespace).first ?? "") }
        }
        if number("/proc/sys/user/max_user_namespaces") == 0 {
            return "Chromium's sandbox needs user namespaces; raise the sysctl user.max_user_namespaces, or set "
                + "browser.sandbox to off"
        }
        if number("/proc/sys/kernel/unprivileged_userns_clone") == 0 {
            return "Chromium's sandbox needs user namespaces; set the sysctl kernel.unprivileged_userns_clone to 1, or "
                + "set browser.sandbox to off"
        }
        if number("/proc/sys/kernel/apparmor_restrict_unprivileged_userns") == 1 {
            return "AppArmor blocks the user namespaces that Chromium's sandbox needs; set the sysctl "
                + "kernel.apparmor_restrict_unprivileged_userns to 0 or give Chromium a profile, or set browser.sandbox to off"
        }
        return nil
    }
}
