// What connections have carried.
import { num } from "./api-call";

/** Volume has the bytes and packets that clients have sent and received. */
export interface Volume {
  sent: number;
  received: number;
  packets: number; // in both directions
}

export interface ZoneVolume {
  client: string;
  server: string;
  volume: Volume;
}

/** The API's JSON has numbers of 64 bits as strings, and leaves out those that are 0. */
export type VolumeJson = Partial<Record<"sentBytes" | "receivedBytes" | "sentPackets" | "receivedPackets", string>>;

export interface ZoneVolumeJson {
  clientZone: string;
  serverZone: string;
  volume: VolumeJson;
}

export function volume(v: VolumeJson): Volume {
  return { sent: num(v.sentBytes), received: num(v.receivedBytes), packets: num(v.sentPackets) + num(v.receivedPackets) };
}

export const zoneVolume = (z: ZoneVolumeJson): ZoneVolume => ({ client: z.clientZone, server: z.serverZone, volume: volume(z.volume) });
