"""An ordinary Wagtail site. Only its settings know about the fleet."""
