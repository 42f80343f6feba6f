import Glibc

extension BrowserPool {
    /// Returns why a pool with these settings cannot work on this machine: a missing browser, no sandbox, or an invalid setting.
    /// Returns nil if it can. Starts nothing.
    package static func problem(_ settings: BrowserPoolSettings) -> BrowserPoolError? {
        do throws(BrowserPoolError) {
            try check(settings)
            let account = try account(settings)
            _ = try BrowserExecutable.located(settings)
            if settings.sandbox == .required,
                let problem = SandboxCheck.problem(isRoot: geteuid() == 0 && account == nil)
            {
                throw BrowserPoolError(.notSandboxed, problem)
            }
            return nil
        } catch {
            return error
        }
    }
}
