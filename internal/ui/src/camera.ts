// Zoom and pan of the map.
import { signal } from "@preact/signals";

/** Camera magnifies the fitted map by zoom, and then moves it by x and y pixels. */
interface Camera {
  zoom: number;
  x: number;
  y: number;
}

const fitted: Camera = { zoom: 1, x: 0, y: 0 };
export const camera = signal(fitted);
export const fitMap = (): void => void (camera.value = fitted);

/** The size of the map's window, in pixels. */
export const size = signal({ w: 0, h: 0 });

/** aim sets the camera. The map always covers its window, so it cannot get lost. */
function aim(zoom: number, x: number, y: number): void {
  const within = (at: number, length: number) => Math.min(0, Math.max(length * (1 - zoom), at));
  camera.value = { zoom, x: within(x, size.value.w), y: within(y, size.value.h) };
}

/** zoomBy magnifies the map. The given point of the window stays in its place. */
export function zoomBy(factor: number, x = size.value.w / 2, y = size.value.h / 2): void {
  const c = camera.value;
  const zoom = Math.max(1, Math.min(12, c.zoom * factor));
  aim(zoom, x - ((x - c.x) * zoom) / c.zoom, y - ((y - c.y) * zoom) / c.zoom);
}

export function wheel(e: WheelEvent): void {
  e.preventDefault();
  const r = (e.currentTarget as Element).getBoundingClientRect();
  const pixels = e.deltaMode === WheelEvent.DOM_DELTA_PIXEL ? e.deltaY : e.deltaY * 30;
  zoomBy(Math.exp(-pixels / (e.ctrlKey ? 100 : 400)), e.clientX - r.left, e.clientY - r.top); // a pinch on a touchpad sets ctrlKey
}

let grip: { x: number; y: number; camera: Camera } | null = null;

export function drag(e: PointerEvent): void {
  if (e.type === "pointerdown") grip = { x: e.clientX, y: e.clientY, camera: camera.value };
  else if (!e.buttons) grip = null;
  if (!grip) return;
  const [dx, dy] = [e.clientX - grip.x, e.clientY - grip.y];
  const map = e.currentTarget as Element;
  // With the capture, the end of the drag is no click on a box or line.
  if (Math.hypot(dx, dy) > 4) map.setPointerCapture(e.pointerId);
  if (map.hasPointerCapture(e.pointerId)) aim(camera.value.zoom, grip.camera.x + dx, grip.camera.y + dy);
}
