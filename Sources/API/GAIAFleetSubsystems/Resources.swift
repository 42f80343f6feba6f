import BrowserSubsystem
import Digests
import FleetConfiguration
import FleetModel
import FleetStore
import ProcessSubsystem

extension FleetConfiguration {
    /// Each ``ResourceNeed`` that these settings have, with its identity.
    ///
    /// `try?`: a wrong setting stops the worker if it serves that subsystem. Otherwise the worker does not have the resource.
    var resources: [String: String] {
        var found: [String: String] = [:]
        for credential in workerCredentials { found[ResourceNeed.credential.named(credential.name)] = "" }
        for command in (try? settings(ProcessSettings.self).commands) ?? [] {
            found[ResourceNeed.command.named(command.name)] = ""
        }
        if let browser = try? settings(BrowserSettings.self),
            let key = try? secret("browser", browser.signInKey, browser.signInKeyFile, named: "sign_in_key")
        {
            let hash = Digest.hmac(of: Array("gaia sign-in key identity".utf8), key: Array(key.utf8))
            found[ResourceNeed.signInKey] = Digest.hexadecimal(hash.prefix(8))
        }
        return found
    }
}
