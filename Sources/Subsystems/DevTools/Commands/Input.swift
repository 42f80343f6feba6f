/// Mouse and keyboard. Send these to a page's session.
package enum Input {
    package struct DispatchMouseEvent: DevToolsCommand {
        package static let method = "Input.dispatchMouseEvent"
        package enum Kind: String, Encodable, Sendable { case mousePressed, mouseReleased, mouseMoved, mouseWheel }
        package enum Button: String, Encodable, Sendable { case none, left, middle, right }
        package var type: Kind
        /// In CSS pixels, from the viewport's upper left corner.
        package var x: Double
        package var y: Double
        package var button: Button?
        package var clickCount: Int?
        package var deltaX: Double?
        package var deltaY: Double?
        package init(_ type: Kind, x: Double, y: Double, button: Button? = nil, clickCount: Int? = nil) {
            self.type = type
            self.x = x
            self.y = y
            self.button = button
            self.clickCount = clickCount
        }
    }

    package struct DispatchKeyEvent: DevToolsCommand {
        package static let method = "Input.dispatchKeyEvent"
        package enum Kind: String, Encodable, Sendable { case keyDown, keyUp, rawKeyDown, char }
        package var type: Kind
        /// The sum of 1 (alt), 2 (control), 4 (meta) and 8 (shift).
        package var modifiers: Int?
        package var text: String?
        /// Such as `Enter` or `a`.
        package var key: String?
        /// The physical key, such as `KeyA`.
        package var code: String?
        package var windowsVirtualKeyCode: Int?
        /// Editor commands, such as `selectAll`, which normally come from the window system and not from the page.
        package var commands: [String]?
        package init(
            _ type: Kind, key: String? = nil, code: String? = nil, text: String? = nil, modifiers: Int? = nil,
            windowsVirtualKeyCode: Int? = nil
        ) {
            self.type = type
            self.key = key
            self.code = code
            self.text = text
            self.modifiers = modifiers
            self.windowsVirtualKeyCode = windowsVirtualKeyCode
        }
    }

    package struct InsertText: DevToolsCommand {
        package static let method = "Input.insertText"
        package var text: String
        package init(text: String) { self.text = text }
    }
}

/// The elements of a page. Send these to a page's session.
package enum DOM {
    package struct SetFileInputFiles: DevToolsCommand {
        package static let method = "DOM.setFileInputFiles"
        package var files: [String]
        package var objectId: String
        package init(files: [String], objectId: String) {
            self.files = files
            self.objectId = objectId
        }
    }

}

/// Sets what a page sees of its environment. Send these to a page's session.
package enum Emulation {
    package struct SetDeviceMetricsOverride: DevToolsCommand {
        package static let method = "Emulation.setDeviceMetricsOverride"
        package var width: Int
        package var height: Int
        package var deviceScaleFactor: Double
        package var mobile: Bool
        package init(width: Int, height: Int, deviceScaleFactor: Double = 1, mobile: Bool = false) {
            self.width = width
            self.height = height
            self.deviceScaleFactor = deviceScaleFactor
            self.mobile = mobile
        }
    }

    package struct SetUserAgentOverride: DevToolsCommand {
        package static let method = "Emulation.setUserAgentOverride"
        package var userAgent: String
        package var acceptLanguage: String?
        package init(userAgent: String, acceptLanguage: String? = nil) {
            self.userAgent = userAgent
            self.acceptLanguage = acceptLanguage
        }
    }

    package struct SetLocaleOverride: DevToolsCommand {
        package static let method = "Emulation.setLocaleOverride"
        package var locale: String
        package init(locale: String) { self.locale = locale }
    }

    package struct SetTimezoneOverride: DevToolsCommand {
        package static let method = "Emulation.setTimezoneOverride"
        package var timezoneId: String
        package init(timezoneId: String) { self.timezoneId = timezoneId }
    }
}
